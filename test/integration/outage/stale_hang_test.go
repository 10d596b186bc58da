package outage_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// When Redis hangs, a fetch can begin while the tracking connection still counts as live, and fail after ServeStale has
// taken over. These tests cover the load that follows.

// A hangingNode has ServeStale, and a Redis that is 1 ms away.
type hangingNode struct {
	*testing.T
	client *nearcache.Client
	route  *memory.Route
	row    atomic.Value // of every key; "" if there is none
	loads  atomic.Int64
}

func newHangingNode(t *testing.T, staleLimit time.Duration, adjust ...func(*nearcache.Options)) *hangingNode {
	server := StartMemory(t)
	n := &hangingNode{T: t, route: server.Server.NewRoute()}
	n.row.Store("old")
	n.route.SetLatency(time.Millisecond / 2)
	options := OptionsFor(server)
	options.Redis = n.route.Option()
	options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, staleLimit
	for _, set := range adjust {
		set(&options)
	}
	n.client = Open(t, options)
	t.Cleanup(func() { n.route.Freeze(memory.None) })
	return n
}

func (n *hangingNode) config() nearcache.Config[string] {
	return nearcache.Config[string]{TTL: time.Hour, NegativeTTL: time.Hour, Load: n.load}
}

func (n *hangingNode) load(context.Context, string) (string, error) {
	n.loads.Add(1)
	time.Sleep(time.Millisecond)
	if row := n.row.Load().(string); row != "" {
		return row, nil
	}
	return "", nearcache.ErrNotFound
}

// traffic starts a request every 10 ms, and returns the number of loads in that time.
func (n *hangingNode) traffic(lasts time.Duration, request func()) (loads int64) {
	const gap = 10 * time.Millisecond
	before := n.loads.Load()
	var requests sync.WaitGroup
	for range lasts / gap {
		requests.Go(request)
		time.Sleep(gap)
	}
	requests.Wait()
	return n.loads.Load() - before
}

// hang serves requests for a while, and then stops Redis.
func (n *hangingNode) hang(request func()) {
	n.traffic(2100*time.Millisecond, request)
	n.route.Freeze(memory.All)
}

func TestServeStaleSparesTheDatabaseInAHang(t *testing.T) {
	t.Parallel()
	const key = "acme/1"
	type read = func(context.Context) error
	type getter interface {
		Get(context.Context, string, ...nearcache.ReadOption) (string, error)
	}
	get := func(c getter) read {
		return func(ctx context.Context) error {
			_, err := c.Get(ctx, key)
			return err
		}
	}
	for name, open := range map[string]func(*hangingNode) read{
		"Get":  func(n *hangingNode) read { return get(NewCache(n, n.client, n.config())) },
		"tags": func(n *hangingNode) read { return get(NewTagged(n, n.client, n.config())) },
		"a missing row": func(n *hangingNode) read {
			n.row.Store("")
			return get(NewCache(n, n.client, n.config()))
		},
		"GetMany": func(n *hangingNode) read {
			cache := NewCache(n, n.client, n.config())
			return func(ctx context.Context) error {
				_, err := cache.GetMany(ctx, Numbered("k", 5))
				return err
			}
		},
		"an index": func(n *hangingNode) read {
			items := NewCache(n, n.client, n.config())
			index, err := nearcache.NewIndex(n.client, items, nearcache.IndexConfig[string, string, string]{
				Prefix: Prefix + "name:", Keys: func(string) []string { return []string{key} },
				Find: func(ctx context.Context, name string) (string, string, error) {
					_, err := n.load(ctx, name)
					return "1", name, err
				},
			})
			Check(n, err)
			return get(index)
		},
		"a derived value": func(n *hangingNode) read {
			items := NewCache(n, n.client, n.config())
			pages, err := derived.New(n.client, derived.Config[string, string]{
				Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return items.Get(ctx, key) },
			})
			Check(n, err)
			return get(pages)
		},
	} {
		for _, timeout := range []time.Duration{time.Minute, 1500 * time.Millisecond, 300 * time.Millisecond} {
			RunVirtual(t, name+", "+timeout.String(), func(t *testing.T) {
				n := newHangingNode(t, time.Minute)
				read := open(n)
				var failures atomic.Int64
				request := func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					if err := read(ctx); err != nil && !errors.Is(err, nearcache.ErrNotFound) {
						failures.Add(1)
					}
				}
				n.hang(request)
				n.traffic(4*time.Second, request) // until the node notices the hang, reads may load or time out
				failures.Store(0)
				if loads := n.traffic(3*time.Second, request); loads > 0 || failures.Load() > 0 {
					t.Errorf("%d loads of what L1 held, and %d failed reads", loads, failures.Load())
				}
			})
		}
	}
}

func TestLoadInAHangReplacesAChangedRow(t *testing.T) {
	t.Parallel()
	for name, changed := range map[string]string{"updated": "new", "deleted": ""} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newHangingNode(t, time.Minute)
			cache := NewCache(t, n.client, n.config())
			var sawChange atomic.Bool
			request := func() {
				hasSeen := sawChange.Load()
				if row, err := cache.Get(t.Context(), "k"); row == changed {
					sawChange.Store(true)
				} else if hasSeen {
					t.Errorf("a read has gone back to %q, %v", row, err)
				}
			}
			n.hang(request)
			n.row.Store(changed)
			n.traffic(5*time.Second, request)
			if !sawChange.Load() {
				t.Error("no read has loaded the row")
			}
		})
	}
}

// These reads do not accept the old entry, so they need the result of a load in L1.
func TestLoadInAHangIsReusedWhereServeStaleDoesNotApply(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		staleLimit time.Duration
		options    []nearcache.ReadOption
	}{
		"beyond StaleLimit": {staleLimit: 3 * time.Second},
		"a bounded read":    {time.Minute, []nearcache.ReadOption{nearcache.MaxStaleness(time.Second)}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := newHangingNode(t, c.staleLimit)
			cache := NewCache(t, n.client, n.config())
			request := func() { Want(t, cache, "k", "old", c.options...) }
			n.hang(request)
			if loads := n.traffic(10*time.Second, request); loads > 20 {
				t.Errorf("1,000 reads have caused %d loads", loads)
			}
		})
	}
}

// With this timeout, a fetch fails before the node notices that its tracking connection is dead.
func shortTimeout(o *nearcache.Options) { o.RemoteTimeout = 100 * time.Millisecond }

func TestFailedLoadLeavesTheEntryToServeStale(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newHangingNode(t, time.Minute, shortTimeout)
		config := n.config()
		config.Load = func(ctx context.Context, key string) (string, error) {
			if n.loads.Load() > 0 {
				return "", errors.New("the database is down")
			}
			return n.load(ctx, key)
		}
		cache := NewCache(t, n.client, config)
		request := func() { _, _ = cache.Get(t.Context(), "k") } // it fails until the node notices the hang
		n.hang(request)
		n.traffic(4*time.Second, request)
		Want(t, cache, "k", "old")
	})
}

// A slow Redis keeps its tracking connection, so ServeStale never takes over. Loads must then replace the entry.
func TestLoadIsReusedWhileRedisIsOnlySlow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newHangingNode(t, time.Minute, shortTimeout)
		cache := NewCache(t, n.client, n.config())
		request := func() { Want(t, cache, "k", "old") }
		n.traffic(2*time.Second, request)
		n.route.SetLatency(350 * time.Millisecond)
		defer n.route.SetLatency(0)
		if loads := n.traffic(10*time.Second, request); loads == 0 || loads > 20 {
			t.Errorf("1,000 reads have caused %d loads", loads)
		}
	})
}
