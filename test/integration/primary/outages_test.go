package primary_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestNodeThatCannotAskRedisReadsThePrimary(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(*memory.Route){
		"Redis is down": func(r *memory.Route) {
			r.Refuse(memory.All)
			r.Cut(memory.All)
		},
		"a hedged load": func(r *memory.Route) { r.Freeze(memory.All) },
	} {
		run(t, name, func(f *fleet) {
			writer := f.node(tracking, f.config())
			client, route := f.client(tracking)
			reader := NewCache(f, client, f.config())
			cut(route)
			defer route.Freeze(memory.None)
			f.write(writer, "new")
			ctx, cancel := context.WithTimeout(f.Context(), 500*ms)
			defer cancel()
			if row, err := reader.Get(ctx, key, nearcache.Fresh()); row != "new" {
				f.Errorf("the read returned %q, %v", row, err)
			}
			f.wantQueries(1, 0)
		})
	}
	run(t, "BypassRedis", func(f *fleet) {
		writer, reader := f.pair(tracking, f.config())
		f.write(writer, "new")
		Want(f, reader, key, "new", nearcache.BypassRedis)
	})
}

// The node's own write falls between the fetch and the load, and its tombstone does not reach Redis. The node's next
// read may share that load.
func TestPendingDeletionSendsALoadToThePrimary(t *testing.T) {
	t.Parallel()
	run(t, "Invalidate", func(f *fleet) {
		proxy := StartProxy(f, f.server)
		options := OptionsFor(proxy)
		options.Redis.DisableAutoPipelining = true // so that the tombstone fails without the lease
		items := NewCache(f, Open(f.T, options), f.config())
		write := sync.OnceFunc(func() {
			f.commit(key, "new")
			ctx, cancel := context.WithTimeout(f.Context(), 10*ms)
			defer cancel()
			if err := items.Invalidate(ctx, key); !errors.Is(err, nearcache.ErrPending) {
				f.Errorf("Invalidate returned %v, want ErrPending", err)
			}
		})
		defer proxy.SetIntercept(nil)
		proxy.SetIntercept(func(command []string) ([]string, bool) {
			switch request := (Request{Args: command}); {
			case request.Is("SET", Prefix+key): // the lease
				write()
			case request.Is("SET"): // the tombstone
				return nil, false
			}
			return command, true
		})
		Want(f, items, key, "new")
		f.wantQueries(1, 0)
	})
}

// Redis pauses between the lease and the check. The item was not written, so its result keeps the whole TTL.
func TestPauseOfRedisDelaysALoaderOnlyBriefly(t *testing.T) {
	t.Parallel()
	const pause = 500 * ms
	for name, asks := range map[string]bool{"a loader that asks": true, "one that never asks": false} {
		run(t, name, func(f *fleet) {
			client, route := f.client(tracking)
			var once sync.Once
			route.Observe(func(command []string) {
				if command[0] == "SET" && command[1] == Prefix+key {
					once.Do(func() { // the lease's reply is already on its way
						time.AfterFunc(ms/4, func() { route.SetLatency(pause / 2) })
						time.AfterFunc(pause/4, func() { route.SetLatency(ms / 2) })
					})
				}
			})
			var waited time.Duration
			c := f.config()
			c.Load = func(ctx context.Context, key string) (string, error) {
				began := time.Now()
				primary := asks && nearcache.NeedsPrimary(ctx)
				waited = time.Since(began)
				return f.query(primary, key)[key], nil
			}
			Want(f, NewCache(f, client, c), key, "old")
			time.Sleep(2 * pause)
			if left := Remaining(f, f.server, Prefix+key); left <= lag || waited > 110*ms {
				f.Errorf("the loader waited for %v, and the item has a TTL of %v", waited, left)
			}
			if asks {
				f.wantQueries(1, 0)
			}
		})
	}
}

// The successor has neither the deletion nor its tombstone, until the writer repeats both.
func TestFailoverLosesNoTombstone(t *testing.T) {
	t.Parallel()
	type items interface {
		invalidator
		Get(context.Context, string, ...nearcache.ReadOption) (string, error)
	}
	plain := func(f *fleet, client *nearcache.Client) items { return NewCache(f, client, f.config()) }
	tagged := func(f *fleet, client *nearcache.Client) items { return NewTagged(f, client, f.config()) }
	invalidate := func(ctx context.Context, c items) error { return c.Invalidate(ctx, key) }
	for name, test := range map[string]struct {
		open       func(*fleet, *nearcache.Client) items
		invalidate func(context.Context, items) error
	}{
		"an item":       {plain, invalidate},
		"a tagged item": {tagged, invalidate},
		"a tag": {tagged, func(ctx context.Context, c items) error {
			return c.(*nearcache.Tagged[string]).InvalidateTag(ctx, "tenant:acme")
		}},
	} {
		run(t, name, func(f *fleet) {
			writing, writerRoute := f.client(tracking)
			reading, readerRoute := f.client(tracking)
			writer, reader := test.open(f, writing), test.open(f, reading)
			want := func(want string) {
				time.Sleep(time.Second)
				if row, err := reader.Get(f.Context(), key); row != want {
					f.Errorf("the read returned %q, %v; want %q", row, err, want)
				}
			}
			want("old")
			time.Sleep(time.Minute)
			want("old")
			successor := f.server.Server.Snapshot()
			f.commit(key, "new")
			Check(f, test.invalidate(f.Context(), writer))
			f.server.Server.Promote(successor)
			writerRoute.Cut(memory.All)
			readerRoute.Cut(memory.All)
			want("new")
		})
	}
}

// A node without a shared Redis knows only the writes that were announced while its cache was open.
func TestYoungCacheWithoutSharedRedisReadsThePrimary(t *testing.T) {
	t.Parallel()
	inProcess := func(_ *fleet, o *nearcache.Options) { o.Redis = embedded.Redis(embedded.Options{}) }
	for name, m := range map[string]mode{"only a bus": onlyBus, "an embedded store": inProcess} {
		run(t, name, func(f *fleet) {
			f.commit(key, "new")
			c := f.node(m, f.config())
			Want(f, c, key, "new")
			time.Sleep(lag)
			Want(f, c, otherKey, "old")
			f.wantQueries(1, 1)
		})
	}
}

// The announcement of the write does not reach the reader within MaxStaleness.
func TestNodeWhoseBusFailsReadsThePrimary(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fleet){
		"down":    func(f *fleet) { f.network.Disconnect() },
		"hanging": func(f *fleet) { f.busHangs.Store(true) },
	} {
		run(t, name, func(f *fleet) {
			_, reader := f.pair(onlyRequiredBus, f.config())
			fail(f)
			defer f.network.Connect()
			f.commit(key, "new")
			time.Sleep(nearcache.DefaultMaxStaleness + ms)
			Want(f, reader, key, "new")
		})
	}
}

// A default read and a Fresh one wait for slots, and the default read's load begins first. The node has not heard of
// the write, so that load goes to the replica.
func TestFreshReadOnABusTakesNoOtherLoadFromTheReplica(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		c := f.config()
		c.MaxConcurrentLoads = 2
		c.Load = func(ctx context.Context, key string) (string, error) {
			defer time.Sleep(100 * ms)
			return f.load(ctx, key)
		}
		_, reader := f.pair(onlyRequiredBus, c)
		f.busHangs.Store(true)
		var answers []<-chan Answer
		for _, key := range []string{"slot 1", "slot 2", key} {
			answers = append(answers, Reading(t.Context(), reader, key))
			time.Sleep(10 * ms)
		}
		f.commit(key, "new")
		Want(t, reader, key, "new", nearcache.Fresh())
		for _, answer := range answers {
			Receive(t, "a default read", answer)
		}
	})
}
