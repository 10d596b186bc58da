package main

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/redis/rueidis"
)

const (
	bareID   = "bare"
	bareName = "bare protocol"
)

// A bareFleet sends the least that near caches on Redis can send. A commit takes one DEL, one lease, one store, and one
// GET on each other node that reads the key.
//
// It is a limit, and no real cache. Its nodes share one map, so invalidations and values reach them for free. Redis
// gets only placeholders, so nothing is encoded.
type bareFleet[V any] struct {
	items sync.Map // of *bareItem[V], by id
	nodes int
}

// A bareItem is a value from its load until its deletion.
type bareItem[V any] struct {
	id     string
	value  V
	loader int // the node that loads it
	copies [serviceNodes]itemCopy
}

// An itemCopy is the state of an item on one node. The reader that claims it fills it, and the others wait.
type itemCopy struct {
	claimed atomic.Bool
	filled  sync.WaitGroup
	err     error
}

func (c *itemCopy) finish(err error) {
	c.err = err
	c.filled.Done()
}

func (c *itemCopy) wait() error {
	c.filled.Wait()
	return c.err
}

// A bareCache is one node of a bareFleet.
type bareCache[V any] struct {
	fleet  *bareFleet[V]
	node   int
	redis  rueidis.Client
	prefix string
	load   bareLoader[V]
}

// A bareLoader makes one query.
type bareLoader[V any] func(ctx context.Context, ids []string) (map[string]V, error)

// join adds one of at most serviceNodes nodes.
func (f *bareFleet[V]) join(redis rueidis.Client, prefix string, load bareLoader[V]) *bareCache[V] {
	c := &bareCache[V]{fleet: f, node: f.nodes, redis: redis, prefix: prefix, load: load}
	f.nodes++
	return c
}

func (c *bareCache[V]) get(ctx context.Context, id string) (V, error) {
	if found, ok := c.fleet.items.Load(id); ok {
		item := found.(*bareItem[V])
		if own := &item.copies[c.node]; own.claimed.Load() {
			err := own.wait()
			return item.value, err
		}
	}
	values, err := c.getMany(ctx, []string{id})
	return values[id], err
}

// getMany finishes its own loads before it waits for any other, so overlapping batches cannot deadlock.
func (c *bareCache[V]) getMany(ctx context.Context, ids []string) (map[string]V, error) {
	items := make([]*bareItem[V], len(ids))
	var toLoad, toFetch []*bareItem[V]
	for i, id := range ids {
		item, added := c.findOrAdd(id)
		items[i] = item
		switch own := &item.copies[c.node]; {
		case added:
			toLoad = append(toLoad, item)
		case !own.claimed.Load() && own.claimed.CompareAndSwap(false, true):
			toFetch = append(toFetch, item)
		}
	}
	c.fill(ctx, toLoad, c.reload)
	c.fill(ctx, toFetch, c.fetch)
	values := make(map[string]V, len(ids))
	for _, item := range items {
		if err := item.copies[c.node].wait(); err != nil {
			return nil, err
		}
		values[item.id] = item.value
	}
	return values, nil
}

// findOrAdd returns the item of an id. The caller must load an item that it has added.
func (c *bareCache[V]) findOrAdd(id string) (item *bareItem[V], added bool) {
	if found, ok := c.fleet.items.Load(id); ok {
		return found.(*bareItem[V]), false
	}
	item = &bareItem[V]{id: id, loader: c.node}
	for node := range item.copies {
		item.copies[node].filled.Add(1)
	}
	item.copies[c.node].claimed.Store(true)
	found, existed := c.fleet.items.LoadOrStore(id, item)
	return found.(*bareItem[V]), !existed
}

// fill gets the items that the caller has claimed, and wakes their other readers on this node.
func (c *bareCache[V]) fill(ctx context.Context, items []*bareItem[V], get func(context.Context, []*bareItem[V]) error) {
	if len(items) == 0 {
		return
	}
	err := get(ctx, items)
	for _, item := range items {
		item.copies[c.node].finish(err)
	}
}

// reload takes one round trip for the leases, one query, and one round trip for the stores.
func (c *bareCache[V]) reload(ctx context.Context, items []*bareItem[V]) error {
	ids := make([]string, len(items))
	leases, stores := make(rueidis.Commands, len(items)), make(rueidis.Commands, len(items))
	for i, item := range items {
		ids[i] = item.id
		leases[i] = c.redis.B().Set().Key(c.prefix + item.id).Value("lease").Nx().Build()
		stores[i] = c.redis.B().Set().Key(c.prefix + item.id).Value("value").Build()
	}
	if err := c.send(ctx, leases); err != nil {
		return err
	}
	values, err := c.load(ctx, ids)
	if err != nil {
		return err
	}
	for _, item := range items {
		item.value = values[item.id]
	}
	return c.send(ctx, stores)
}

// fetch waits for the stores of other nodes, and then takes one round trip.
func (c *bareCache[V]) fetch(ctx context.Context, items []*bareItem[V]) error {
	gets := make(rueidis.Commands, len(items))
	for i, item := range items {
		if err := item.copies[item.loader].wait(); err != nil {
			return err
		}
		gets[i] = c.redis.B().Get().Key(c.prefix + item.id).Build()
	}
	return c.send(ctx, gets)
}

// send ignores the replies, because the shared map decides who loads.
func (c *bareCache[V]) send(ctx context.Context, commands rueidis.Commands) error {
	for _, result := range c.redis.DoMulti(ctx, commands...) {
		if err := result.Error(); err != nil && !rueidis.IsRedisNil(err) {
			return err
		}
	}
	return nil
}

func (c *bareCache[V]) delete(ctx context.Context, ids ...string) error {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = c.prefix + id
	}
	err := c.redis.Do(ctx, c.redis.B().Del().Key(keys...).Build()).Error()
	for _, id := range ids {
		c.fleet.items.Delete(id)
	}
	return err
}
