package overload_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const ms = time.Millisecond

func newNode(t *testing.T, server interface{ Addr() string }, config nearcache.Config[string]) *nearcache.Cache[string] {
	return NewCache(t, Open(t, OptionsFor(server)), config)
}

// begin starts a read that the test awaits at its end, and gives it time to take its lease.
func begin(t *testing.T, read func()) {
	var running sync.WaitGroup
	running.Go(read)
	t.Cleanup(running.Wait)
	time.Sleep(10 * ms)
}

func TestSlowLoadOfALiveNodeIsNotRepeated(t *testing.T) {
	for name, change := range map[string]func(*nearcache.Options){"BCAST": func(*nearcache.Options) {}, "per key": TrackKeys} {
		for _, took := range []time.Duration{100 * ms, 450 * ms, 800 * ms, 4 * time.Second} {
			RunVirtual(t, name+"/"+took.String(), func(t *testing.T) {
				db, server := &source{took: took}, StartMemory(t)
				options := OptionsFor(server)
				change(&options)
				first, second := StringCache(t, Open(t, options), db.load), StringCache(t, Open(t, options), db.load)
				begin(t, func() { Want(t, first, "k", "k") })
				Check(t, errorOf(second.Get(within(t, took), "k")))
				if n := db.queries.Load(); n != 1 {
					t.Errorf("%d queries", n)
				}
				time.Sleep(time.Second)
				size := server.Do(t, "DBSIZE")
				if n, _ := size.AsInt64(); n != 1 {
					t.Errorf("Redis holds %d keys for one item", n)
				}
			})
		}
	}
}

// A refresh that outlasts the old value turns into a lease.
func TestSlowRefreshOfALiveNodeIsNotRepeated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 4 * time.Second}, StartMemory(t)
		config := nearcache.Config[string]{Load: db.load, TTL: 2 * time.Second, DetachedRefresh: true, RefreshAhead: 0.5}
		first, second := newNode(t, server, config), newNode(t, server, config)
		Check(t, first.Set(t.Context(), "k", "old"))
		time.Sleep(1500 * ms)
		Want(t, first, "k", "old")
		time.Sleep(time.Second)
		Check(t, errorOf(second.Get(within(t, 3500*ms), "k")))
		if n := db.queries.Load(); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestReaderLoadsOnceTheHolderIsSilent(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		proxy := StartProxy(t, server)
		doomed := StringCache(t, Open(t, OptionsFor(proxy)), (&source{took: 4 * time.Second}).load)
		cache := newNode(t, server, nearcache.Config[string]{Load: (&source{took: 100 * ms}).load})
		begin(t, func() { _, _ = doomed.Get(t.Context(), "k") })
		time.Sleep(time.Second)
		proxy.Hold(DataRequests)
		defer proxy.Release(DataRequests)
		Check(t, errorOf(cache.Get(within(t, time.Second), "k")))
	})
}

func TestReaderWaitsOnlyBehindABatchOfItsOwnSize(t *testing.T) {
	for _, where := range []string{"same node", "other node"} {
		for keys, wantRows := range map[int]int64{1: 21, 5: 25, 20: 20} {
			RunVirtual(t, fmt.Sprint(where, "/", keys), func(t *testing.T) {
				var rows atomic.Int64
				server := StartMemory(t)
				config := nearcache.Config[string]{LoadMany: func(ctx context.Context, keys []string) (map[string]string, error) {
					rows.Add(int64(len(keys)))
					return (&source{took: time.Duration(len(keys)) * 100 * ms}).loadMany(ctx, keys)
				}}
				job := newNode(t, server, config)
				reader := job
				if where == "other node" {
					reader = newNode(t, server, config)
				}
				all := Numbered("", 20)
				begin(t, func() { Check(t, errorOf(job.GetMany(context.Background(), all))) })
				timeout := 200*ms + min(time.Duration(keys)*200*ms, 2*time.Second)
				Check(t, errorOf(reader.GetMany(within(t, timeout), all[:keys])))
				if n := rows.Load(); n != wantRows {
					t.Errorf("the source was asked for %d rows, want %d", n, wantRows)
				}
			})
		}
	}
}

// The lease names no holder, so its slow load looks like a dead one.
func TestFailedHedgedLoadLeavesTheFirstOne(t *testing.T) {
	for name, scoped := range map[string]bool{"shared": false, "RequestScoped": true} {
		RunVirtual(t, name, func(t *testing.T) {
			var queries atomic.Int64
			server := StartMemory(t)
			cache := newNode(t, server, nearcache.Config[string]{
				Codec: nearcache.String(), RequestScoped: scoped,
				Load: func(context.Context, string) (string, error) {
					queries.Add(1)
					return "", io.EOF
				},
			})
			server.Do(t, "SET", Prefix+"k", l2.NewLease(""), "PX", "6000")
			_, err := cache.Get(within(t, time.Second), "k")
			if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, io.EOF) {
				t.Errorf("the error %v must match the deadline and the failure", err)
			}
			begin(t, func() {
				time.Sleep(900 * ms)
				server.Do(t, "SET", Prefix+"k", "first")
			})
			got, err := cache.Get(within(t, time.Second), "k")
			if got != "first" || queries.Load() != 2 {
				t.Errorf("got %q, %v after %d queries", got, err, queries.Load())
			}
		})
	}
}

func TestFetchGoesOnBesideAHedgedLoad(t *testing.T) {
	for name, failure := range map[string]error{"slow load": nil, "failed load": io.EOF} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), func(ctx context.Context, key string) (string, error) {
				if failure != nil {
					return "", failure
				}
				return key, background.Pause(ctx, 3*time.Second)
			})
			server.Do(t, "SET", Prefix+"k", "stored")
			Check(t, server.Pause())
			time.AfterFunc(700*ms, func() { Check(t, server.Resume()) })
			if got, err := cache.Get(within(t, time.Second), "k"); got != "stored" {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

// Each fetch takes 600 ms. If the reader ended its fetch at half time, neither a new fetch nor the source would be in time.
func TestSlowRedisAnswersBeforeASlowerSource(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 2 * time.Second}, StartMemory(t)
		proxy := StartProxy(t, server)
		cache := StringCache(t, Open(t, OptionsFor(proxy)), db.load)
		server.Do(t, "SET", Prefix+"k", "stored")
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if strings.HasSuffix(args[0], "GET") {
				time.Sleep(600 * ms)
			}
			return args, true
		})
		if got, err := cache.Get(within(t, time.Second), "k"); got != "stored" || db.queries.Load() != 1 {
			t.Errorf("got %q, %v beside %d hedged loads", got, err, db.queries.Load())
		}
	})
}

// Earlier loads say nothing about the next item. If that is slow too, its hedged load is wasted.
func TestSlowLoadPreventsNoHedgedLoad(t *testing.T) {
	for _, test := range []struct{ took, pause time.Duration }{{100 * ms, 2 * time.Second}, {600 * ms, 900 * ms}} {
		RunVirtual(t, test.took.String(), func(t *testing.T) {
			db, server := &source{took: 600 * ms}, StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), db.load)
			Want(t, cache, "earlier", "earlier")
			db.took = test.took
			server.Do(t, "SET", Prefix+"k", "k")
			Check(t, server.Pause())
			time.AfterFunc(test.pause, func() { Check(t, server.Resume()) })
			Check(t, errorOf(cache.Get(within(t, time.Second), "k")))
			if n := db.queries.Load(); n != 2 {
				t.Errorf("%d queries, want 2", n)
			}
			time.Sleep(test.pause)
		})
	}
}

func TestSlowStoreWithholdsNoValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 200 * ms}, StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), db.load)
		var readers sync.WaitGroup
		for range 3 { // the later ones find the lease
			readers.Go(func() {
				ctx := within(t, 800*ms)
				Check(t, errors.Join(errorOf(cache.Get(ctx, "k")), ctx.Err()))
			})
			time.Sleep(20 * ms)
		}
		Check(t, server.Pause())
		readers.Wait()
		Check(t, server.Resume())
		if n := db.queries.Load(); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestSlowLeaseCostsNoDeadline(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		proxy := StartProxy(t, StartMemory(t))
		cache := StringCache(t, Open(t, OptionsFor(proxy)), (&source{took: 100 * ms}).load)
		resume := make(chan struct{})
		defer close(resume)
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if args[0] == "SET" {
				<-resume
			}
			return args, true
		})
		Check(t, errorOf(cache.Get(within(t, 800*ms), "k")))
	})
}

func TestHealthyRedisHoldsALateLoadWhenGetReturns(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		route, options := server.Server.NewRoute(), OptionsFor(server)
		route.SetLatency(10 * ms)
		options.Redis.DialCtxFn = route.Option().DialCtxFn
		client := Open(t, options)
		db := new(source)
		cache := StringCache(t, client, db.load)
		Want(t, cache, "dials", "dials")
		for _, took := range []time.Duration{500, 510, 520, 530, 540, 550} {
			db.took = took * ms
			key := took.String()
			Check(t, errorOf(cache.Get(within(t, time.Second), key)))
			if stored, _ := Stored(t, server, Prefix+key); stored != key {
				t.Errorf("after a load of %v, Redis holds %q", db.took, stored)
			}
		}
	})
}
