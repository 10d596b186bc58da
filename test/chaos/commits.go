package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// commits are changes of a source of truth by each recipe that the documentation gives for telling the caches of them. The writers do only what the
// recipe says: once, with a context that may end at any moment, and they do nothing about an error.
type commits struct {
	source  *oracle.Source
	recipes []recipe
	nodes   []*committer
	outbox  *outbox
	listens net.Listener // for processes that change the source
	gate    sync.RWMutex // held for reading around each commit
	version atomic.Uint64

	// By recipe.
	counts []atomic.Uint64 // of commits
	failed []atomic.Uint64 // calls that returned an error
	differ []atomic.Uint64 // reads that differed from the source when they should not
}

const (
	// committedItems are the items that each recipe changes.
	committedItems = 200

	// committingNodes change the source; all nodes read.
	committingNodes = 3
	committingEach  = 4 // writers of a recipe

	// reachTime passes after the last fault and the last commit before nodes are compared with the source. A node that is still behind gets recoveryLimit
	// more, because the machine may be busy. No value expires meanwhile, so a lost invalidation still shows.
	reachTime = 2 * time.Second
)

// A recipe says how a commit is made and told. The caches of a recipe have its name.
type recipe struct {
	name   string
	store  bool // the cache writes the source: Config.Store and Remove
	tagged bool
	nested bool // the loader reads another cache, and only that one reads the source
	outbox bool // the source is a table of PostgreSQL
	change func(ctx context.Context, c *commits, cache committedCache, item int) error
}

// A committedCache is what recipes use of a Cache or a Tagged.
type committedCache interface {
	Get(ctx context.Context, key string, options ...nearcache.ReadOption) (uint64, error)
	Set(ctx context.Context, key string, value uint64, options ...nearcache.WriteOption) error
	Delete(ctx context.Context, key string) error
}

// recipes are the ways to write that survive the faults of this test. They come from docs/guide.md#writes,
// docs/calls.md#write-through and docs/postgres.md.
func recipes() []recipe {
	return []recipe{
		{name: "delete", change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			c.commit(item)
			return cache.Delete(ctx, committedKey(item))
		}},
		{name: "invalidate", change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			c.commit(item)
			return cache.(*nearcache.Cache[uint64]).Invalidate(ctx, committedKey(item))
		}},
		{name: "store", store: true, change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			if item%8 == 0 && rand.IntN(4) == 0 {
				return cache.Delete(ctx, committedKey(item))
			}
			return cache.Set(ctx, committedKey(item), c.version.Add(1))
		}},
		{name: "update", store: true, change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			_, err := cache.(*nearcache.Cache[uint64]).Update(ctx, committedKey(item), func(uint64, bool) (uint64, error) { return c.version.Add(1), nil })
			return err
		}},
		{name: "tag", tagged: true, change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			c.commit(item)
			return cache.(*nearcache.Tagged[uint64]).InvalidateTag(ctx, committedTag(committedKey(item)))
		}},
		{name: "nested", nested: true, change: func(ctx context.Context, c *commits, cache committedCache, item int) error {
			c.commit(item)
			return cache.(nestedCache).invalidate(ctx, committedKey(item))
		}},
		{name: "outbox", outbox: true, change: func(_ context.Context, c *commits, _ committedCache, item int) error {
			return c.outbox.commit(c, item)
		}},
	}
}

func committedKey(item int) string { return strconv.Itoa(item) }

func committedTag(key string) string { return "tag " + key[:len(key)-1] }

// commit changes an item as a transaction of the user does, past the cache.
func (c *commits) commit(item int) { _ = c.put(context.Background(), item, c.version.Add(1)) }

// A committer is a node with a cache for each recipe.
type committer struct {
	*node
	caches []committedCache
}

// newCommits opens a cache for each recipe on each node. What it returns must be closed, even with an error.
func newCommits(ctx context.Context, nodes []*node, onViolation func(oracle.Violation)) (c *commits, err error) {
	c = &commits{recipes: recipes()}
	if c.outbox, err = openOutbox(ctx, recipe{name: "outbox"}.prefix()+"{item}"); err != nil {
		return c, err
	}
	c.source = oracle.NewSource(len(c.recipes)*committedItems, onViolation)
	c.failed, c.counts, c.differ = make([]atomic.Uint64, len(c.recipes)), make([]atomic.Uint64, len(c.recipes)), make([]atomic.Uint64, len(c.recipes))
	for _, n := range nodes {
		to := &committer{node: n}
		for _, r := range c.recipes {
			var source database = c
			if r.outbox {
				source = c.outbox
			}
			cache, err := r.open(n.client, source)
			if err != nil {
				return c, err
			}
			to.caches = append(to.caches, cache)
		}
		if err := c.outbox.relay(n.client); err != nil {
			return c, err
		}
		c.nodes = append(c.nodes, to)
	}
	return c, nil
}

// close ends what does not end with the nodes. It comes before they do.
func (c *commits) close() error {
	if c.listens != nil {
		_ = c.listens.Close() // which ends serve
	}
	if c.outbox == nil {
		return nil
	}
	return c.outbox.close()
}

// A database is the source as a node sees it.
type database interface {
	get(ctx context.Context, item int) (uint64, error)
	put(ctx context.Context, item int, version uint64) error
}

func (r recipe) prefix() string { return keySpace + "committed:" + r.name + ":" }

// open makes the recipe's cache on a client.
func (r recipe) open(client *nearcache.Client, source database) (committedCache, error) {
	config := nearcache.Config[uint64]{
		Name: "committed by " + r.name, Prefix: r.prefix(),
		TTL: longLife, // no value may leave by its end
		// A database answers within a millisecond or two, and at times it does not.
		LoadTimeout: loadTimeout,
		Load: func(ctx context.Context, key string) (uint64, error) {
			item, err := strconv.Atoi(key)
			if err != nil {
				return 0, err
			}
			version, err := source.get(ctx, item)
			if err == nil && version == 0 {
				err = nearcache.ErrNotFound
			}
			return version, err
		},
	}
	if r.store {
		put := func(ctx context.Context, key string, version uint64) error {
			item, err := strconv.Atoi(key)
			if err != nil {
				return err
			}
			return source.put(ctx, item, version)
		}
		config.Store = put
		config.Remove = func(ctx context.Context, key string) error { return put(ctx, key, 0) }
	}
	if r.tagged {
		return nearcache.NewTagged(client, config, func(key string) []string { return []string{committedTag(key)} })
	}
	if r.nested {
		return newNestedCache(client, config)
	}
	return nearcache.New(client, config)
}

func (c *commits) get(ctx context.Context, item int) (uint64, error) {
	version := c.source.Current(item)
	select {
	case <-time.After(rand.N(2 * time.Millisecond)):
		return version, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (c *commits) put(ctx context.Context, item int, version uint64) error {
	if err := ctx.Err(); err != nil {
		return err // a transaction that does not begin
	}
	c.source.Commit(item, version)
	c.counts[item/committedItems].Add(1)
	return nil
}

// write commits until ctx ends, and returns once no commit is under way.
func (c *commits) write(ctx context.Context, seed uint64) {
	var all sync.WaitGroup
	defer all.Wait()
	for i, r := range c.recipes {
		for w := range committingEach {
			rng := rand.New(rand.NewPCG(seed, 5<<32|uint64(i)<<8|uint64(w)))
			cache := c.nodes[w%committingNodes].caches[i]
			all.Go(func() {
				for ctx.Err() == nil {
					c.gate.RLock()
					within, cancel := context.WithTimeout(context.WithoutCancel(ctx), committingTime(rng))
					err := r.change(within, c, cache, i*committedItems+rng.IntN(committedItems))
					if err != nil {
						c.failed[i].Add(1)
					}
					cancel()
					c.gate.RUnlock()
					// A recipe that commits less under faults than the first one makes up for it between them.
					if err != nil || c.counts[i].Load() >= c.counts[0].Load() {
						time.Sleep(rand.N(16 * time.Millisecond))
					}
				}
			})
		}
	}
}

// committingTime is how long a caller has: mostly long enough, at times a moment, and at times nothing is left once the transaction has
// ended.
func committingTime(rng *rand.Rand) time.Duration {
	switch rng.IntN(8) {
	case 0:
		return 0
	case 1:
		return time.Duration(rng.Int64N(int64(3 * time.Millisecond)))
	}
	return rig.WriteTimeout
}

// read reads committed items on every node until ctx ends.
func (c *commits) read(ctx context.Context, seed uint64) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, n := range c.nodes {
		rng := rand.New(rand.NewPCG(seed, 6<<32|uint64(n.ID)))
		all.Go(func() {
			for ctx.Err() == nil {
				for done := 0; done < 64 && (done == 0 || !overloaded()); done++ {
					i := rng.IntN(len(c.recipes))
					item := i*committedItems + rng.IntN(committedItems)
					began := oracle.Now()
					if version, err := c.readAt(ctx, n, i, item); err == nil {
						c.source.Read(n.ID, item, c.recipes[i].name, version, began)
					}
				}
				n.rest()
			}
		})
	}
}

// readAt returns 0 for an item that is not there.
func (c *commits) readAt(ctx context.Context, n *committer, recipe, item int) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	version, err := n.caches[recipe].Get(ctx, committedKey(item))
	if errors.Is(err, nearcache.ErrNotFound) {
		return 0, nil
	}
	return version, err
}

// compare stops the writers, waits for what the caches may take, and compares what every node reads with the source. No fault is left.
func (c *commits) compare(ctx context.Context) error {
	c.gate.Lock()
	defer c.gate.Unlock()
	select {
	case <-time.After(reachTime):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	deadline := time.Now().Add(recoveryLimit)
	failures := make([]error, len(c.nodes)*len(c.recipes))
	var all sync.WaitGroup
	for i := range failures {
		all.Go(func() { failures[i] = c.compareNode(ctx, c.nodes[i/len(c.recipes)], i%len(c.recipes), deadline) })
	}
	all.Wait()
	c.source.Reached()
	return errors.Join(failures...)
}

func (c *commits) compareNode(ctx context.Context, n *committer, recipe int, deadline time.Time) error {
	for item := recipe * committedItems; item < (recipe+1)*committedItems; item++ {
		began := time.Now()
		version, err := c.readAt(ctx, n, recipe, item)
		for ctx.Err() == nil && (err != nil && time.Since(began) < recoveryLimit || version != c.source.Current(item) && time.Now().Before(deadline)) {
			backOff(failurePause)
			version, err = c.readAt(ctx, n, recipe, item)
		}
		if err != nil {
			return fmt.Errorf("chaos: nothing is wrong, and node %d cannot read item %d within %v: %w", n.ID, item, time.Since(began), err)
		}
		if c.source.Compare(n.ID, item, c.recipes[recipe].name, version) != oracle.Kept {
			c.differ[recipe].Add(1)
		}
	}
	return nil
}

// String tells of each recipe how many commits were made, of how many the writer was told an error, and how many reads differed from the source
// afterwards.
func (c *commits) String() string {
	var b strings.Builder
	fmt.Fprintln(&b, "the source, after the last fault and commit")
	for i, r := range c.recipes {
		fmt.Fprintf(&b, "  %-20s %d commits, %d with an error; %d reads differ\n", r.name, c.counts[i].Load(), c.failed[i].Load(), c.differ[i].Load())
	}
	return b.String()
}
