// Package fleet runs a service in virtual time, on the library or on plain cache-aside.
//
// The command test/loads copies this package into each release. So the package imports only package service and the
// library's public API, and only what the last release has. It uses one value type, because each instance
// of the generic cache takes seconds to compile.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A Cache is one node's view of the items. The value of an item is its key. An absent item is "", and no error.
type Cache interface {
	Get(ctx context.Context, key string) (string, error)
	GetMany(ctx context.Context, keys []string) (map[string]string, error)
	SetMany(ctx context.Context, items map[string]string) error
	Delete(ctx context.Context, key string) error // with lists, all pages of the key's list
	Close()
}

// A Loader queries the source.
type Loader func(ctx context.Context, keys []string) (map[string]string, error)

// A Side opens the cache of one node.
type Side func(s service.Service, redis rueidis.ClientOption, load Loader) (Cache, error)

// patience ends a read that has no deadline and never returns. Heartbeats would otherwise keep the run going forever.
const patience = 15 * time.Minute

type fleet struct {
	t       *testing.T
	service service.Service
	side    Side
	redis   *nearcachetest.Redis
	source  *source
	nodes   []*node
	log     *Log
}

type node struct {
	Cache
	network *network
	alive   context.Context
	die     context.CancelFunc
	loads   gauge
}

func (n *node) peakLoads() int {
	if l, ok := n.Cache.(*layered); ok {
		return max(n.loads.peak(), l.outerLoads.peak())
	}
	return n.loads.peak()
}

// Run serves the requests of a service on one side. Call it inside a testing/synctest bubble.
func Run(t *testing.T, s service.Service, side Side) *Log {
	f := &fleet{t: t, service: s, side: side, redis: nearcachetest.NewRedis(t), log: &Log{service: s}}
	f.source = newSource(t, s, f.log)
	for number := range s.Nodes {
		f.nodes = append(f.nodes, f.open(number))
	}
	f.fillRedis()

	f.log.start = time.Now()
	var running sync.WaitGroup
	running.Go(f.disturb)
	for _, r := range s.Requests {
		time.Sleep(r.At - f.log.now())
		running.Go(func() { f.serve(r) })
	}
	running.Wait()

	for _, n := range f.nodes {
		n.Close()
	}
	synctest.Wait()
	for _, n := range f.nodes {
		f.log.PeakLoads = max(f.log.PeakLoads, n.peakLoads())
	}
	f.log.Leaks = libraryGoroutines()
	time.Sleep(time.Minute) // some releases leak a probe for a while, which would make the bubble panic
	return f.log
}

func (f *fleet) open(number int) *node {
	option := f.redis.Option()
	n := &node{network: newNetwork(option.DialCtxFn, f.service.RoundTrip)}
	n.alive, n.die = context.WithCancel(f.t.Context())
	option.DialCtxFn = n.network.dial

	load := func(ctx context.Context, keys []string) (map[string]string, error) {
		if n.alive.Err() != nil {
			return nil, errKilled
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(n.alive, cancel)()
		n.loads.add(1)
		defer n.loads.add(-1)
		return f.source.load(ctx, number, keys)
	}
	cache, err := f.side(f.service, option, load)
	if err != nil {
		f.t.Fatalf("open node %d: %v", number, err)
	}
	n.Cache = cache
	return n
}

// fillRedis stores items through a node of its own, so that every L1 starts empty.
func (f *fleet) fillRedis() {
	var stored []int
	for key := range f.service.Keys {
		if f.service.IsStored(key) {
			stored = append(stored, key)
		}
	}
	if len(stored) == 0 {
		return
	}
	filler := f.open(len(f.nodes))
	defer filler.Close()
	if err := filler.SetMany(f.t.Context(), items(names(stored))); err != nil {
		f.t.Fatalf("fill Redis: %v", err)
	}
}

var errKilled = errors.New("the node was killed")

// disturb does the event. The source sees to its own events.
func (f *fleet) disturb() {
	e := f.service.Event
	time.Sleep(e.At)
	switch e.Kind {
	case service.RedisPause:
		f.onNetworks(func(n *network) { n.pause(e.Lasts) })
	case service.RedisOutage:
		f.onNetworks((*network).disconnect)
		time.Sleep(e.Lasts)
		f.onNetworks((*network).reconnect)
	case service.SlowRedis:
		f.onNetworks(func(n *network) { n.setRoundTrip(e.Delay) })
		time.Sleep(e.Lasts)
		f.onNetworks(func(n *network) { n.setRoundTrip(f.service.RoundTrip) })
	case service.FlushedRedis:
		if err := f.flushRedis(); err != nil {
			f.t.Errorf("flush Redis: %v", err)
		}
	case service.LateTracking:
		f.onNetworks(func(n *network) { n.delayTracking(e.Delay) })
		time.Sleep(e.Lasts)
		f.onNetworks(func(n *network) { n.delayTracking(0) })
	case service.KilledNode:
		f.nodes[0].network.disconnect() // first, so that the node releases no lease
		f.nodes[0].die()
	case service.DeletedRows, service.BrokenRows:
		for key := range e.Rows {
			f.serve(service.Request{At: f.log.now(), Kind: service.Delete, Keys: []int{key}})
		}
	}
}

func (f *fleet) flushRedis() error {
	admin, err := rueidis.NewClient(f.redis.Option())
	if err != nil {
		return err
	}
	defer admin.Close()
	return admin.Do(f.t.Context(), admin.B().Flushall().Build()).Error()
}

func (f *fleet) onNetworks(do func(*network)) {
	for _, n := range f.nodes {
		do(n.network)
	}
}

func (f *fleet) serve(r service.Request) {
	n := f.nodes[r.Node]
	ctx, cancel := context.WithCancel(n.alive)
	defer cancel()
	defer time.AfterFunc(patience, cancel).Stop()
	if r.Deadline > 0 {
		ctx, cancel = context.WithTimeout(ctx, r.Deadline)
		defer cancel()
	}

	var err error
	if f.service.Transactions && r.IsRead() {
		err = inTransaction(ctx, func(ctx context.Context) error { return f.call(ctx, n, r) })
	} else {
		err = f.call(ctx, n, r)
	}
	switch {
	case n.alive.Err() != nil:
		err = errKilled
	case err == nil && r.Deadline > 0 && f.log.now() > r.At+r.Deadline:
		err = errLate
	}
	f.log.addCall(r, err)
}

var errLate = errors.New("returned after its deadline")

func (f *fleet) call(ctx context.Context, cache Cache, r service.Request) error {
	keys := names(r.Keys)
	var got map[string]string
	var err error
	switch r.Kind {
	case service.Set:
		return cache.SetMany(ctx, items(keys))
	case service.Delete:
		return cache.Delete(ctx, keys[0])
	case service.Update:
		return f.update(ctx, cache, r)
	case service.Get:
		got = make(map[string]string)
		got[keys[0]], err = cache.Get(ctx, keys[0])
	case service.GetMany:
		got, err = cache.GetMany(ctx, keys)
	}
	if err != nil {
		return err
	}
	want := f.source.rows(r.Keys)
	for _, key := range keys {
		if got[key] != want[key] {
			err = fmt.Errorf("%s returned %q for the key %q", r.Kind, got[key], key)
			f.t.Error(err)
			return err
		}
	}
	return nil
}

// update writes to the source, and then invalidates with the same context.
func (f *fleet) update(ctx context.Context, cache Cache, r service.Request) error {
	connected, err := f.source.update(ctx, r.Node, r.Keys)
	if !connected && !f.service.AlwaysInvalidates {
		return err
	}
	return errors.Join(err, cache.Delete(ctx, strconv.Itoa(r.Keys[0])))
}

func names(keys []int) []string {
	named := make([]string, len(keys))
	for i, key := range keys {
		named[i] = strconv.Itoa(key)
	}
	return named
}

func items(keys []string) map[string]string {
	values := make(map[string]string, len(keys))
	for _, key := range keys {
		values[key] = key
	}
	return values
}
