package read_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestLoadOnceForAllReadersOfAProcess(t *testing.T) {
	t.Parallel()
	const readers = 1000
	stop := NewCheckpoint(t)
	stop.Arm()
	client, cache, loads := LoadedBy(t, redistest.Start(t, redistest.Config{}), stop)
	var working sync.WaitGroup
	for range readers {
		working.Go(func() {
			if value, err := cache.Get(t.Context(), "k"); value != "loaded k" || err != nil {
				t.Errorf("%q, %v", value, err)
			}
		})
	}
	Eventually(t, "all readers wait", func() bool { return StatsOf(client).LocalMisses == readers })
	stop.Release()
	working.Wait()
	if n := loads.Load(); n != 1 {
		t.Errorf("%d loads for %d readers", n, readers)
	}
}

func TestLoadOnceForAllReadersOfAFleet(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const nodes, readers = 10, 50
		server := StartRedis(t)
		stop := NewCheckpoint(t)
		stop.Arm()
		var loads atomic.Int64
		var clients []*nearcache.Client
		var working sync.WaitGroup
		for range nodes {
			client := Open(t, OptionsFor(server))
			clients = append(clients, client)
			cache := NewCache(t, client, nearcache.Config[string]{
				Codec:       nearcache.String(),
				LoadTimeout: Patience,
				Load: func(context.Context, string) (string, error) {
					loads.Add(1)
					stop.Pass()
					return "loaded", nil
				},
			})
			for range readers {
				working.Go(func() {
					if value, err := cache.Get(Bounded(t), "k"); value != "loaded" || err != nil {
						t.Errorf("%q, %v", value, err)
					}
				})
			}
		}
		for _, client := range clients {
			Eventually(t, "all readers wait", func() bool { return StatsOf(client).LocalMisses == readers })
		}
		stop.Release()
		working.Wait()
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loads for %d readers on %d nodes", n, nodes*readers, nodes)
		}
	})
}

// Two nodes find nothing, and then both want the lease.
func TestLoadOnceForNodesThatComeTogether(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		var loads atomic.Int64
		var caches []*nearcache.Cache[string]
		for range 2 {
			caches = append(caches, StringCache(t, Open(t, OptionsFor(proxy)), func(context.Context, string) (string, error) {
				return fmt.Sprint("load ", loads.Add(1)), nil
			}))
		}
		both := make(chan struct{})
		var arrived atomic.Int64
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if (Request{Args: args}).Is("SET", Prefix+"k") {
				if arrived.Add(1) == 2 {
					close(both)
				}
				select {
				case <-both:
				case <-t.Context().Done():
				}
			}
			return args, true
		})
		first, second := Reading(Bounded(t), caches[0], "k"), Reading(Bounded(t), caches[1], "k")
		for _, answers := range []<-chan Answer{first, second} {
			if a := Receive(t, "a read ends", answers); a.Value != "load 1" || a.Err != nil {
				t.Errorf("%+v", a)
			}
		}
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loads", n)
		}
	})
}

// The readers of another node are woken by the push, whoever it was that ended the lease.
func TestLoadWaitsForAnotherNodesLease(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (server Redis, stop *Checkpoint, holder, waiter *nearcache.Cache[string], waiting *nearcache.Client, loads *atomic.Int64) {
		t.Helper()
		server = StartRedis(t)
		stop = NewCheckpoint(t)
		stop.Arm()
		_, holder, _ = LoadedBy(t, server, stop)
		waiting, waiter, loads = LoadedBy(t, server, NewCheckpoint(t))
		return
	}

	RunVirtual(t, "and takes its result", func(t *testing.T) {
		server, stop, holder, waiter, waiting, loads := start(t)
		first := Reading(t.Context(), holder, "k")
		Receive(t, "the loader runs", stop.Reached)
		second := Reading(t.Context(), waiter, "k")
		Eventually(t, "the other node waits", func() bool { return StatsOf(waiting).LeaseWaits > 0 })
		gets := Calls(t, server, "get")
		time.Sleep(nearcache.DefaultLoadTimeout / 2)
		if polled := Calls(t, server, "get") - gets; polled > 0 {
			t.Errorf("the waiting node asked %d more times", polled)
		}
		stop.Release()
		for _, answers := range []<-chan Answer{first, second} {
			if a := Receive(t, "a read ends", answers); a.Value != "loaded k" || a.Err != nil {
				t.Errorf("%+v", a)
			}
		}
		if n := loads.Load(); n != 0 {
			t.Errorf("the waiting node loaded %d times", n)
		}
	})

	RunVirtual(t, "until anybody writes the key", func(t *testing.T) {
		server, stop, holder, waiter, waiting, _ := start(t)
		first := Reading(t.Context(), holder, "k")
		Receive(t, "the loader runs", stop.Reached)
		second := Reading(Bounded(t), waiter, "k")
		Eventually(t, "the other node waits", func() bool { return StatsOf(waiting).LeaseWaits > 0 })
		server.Do(t, "SET", Prefix+"k", "written")
		if a := Receive(t, "the waiting read ends while the loader still runs", second); a.Value != "written" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		stop.Release()
		if a := Receive(t, "the load ends", first); a.Value != "loaded k" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		if value, _ := Stored(t, server, Prefix+"k"); value != "written" {
			t.Errorf("Redis holds %q", value)
		}
	})

	RunVirtual(t, "until it is deleted", func(t *testing.T) {
		server, stop, holder, waiter, waiting, loads := start(t)
		first := Reading(t.Context(), holder, "k")
		Receive(t, "the loader runs", stop.Reached)
		second := Reading(Bounded(t), waiter, "k")
		Eventually(t, "the other node waits", func() bool { return StatsOf(waiting).LeaseWaits > 0 })
		server.Do(t, "DEL", Prefix+"k")
		if a := Receive(t, "the other node loads", second); a.Value != "loaded k" || a.Err != nil || loads.Load() != 1 {
			t.Errorf("%+v, %d loads", a, loads.Load())
		}
		stop.Release()
		Receive(t, "the load ends", first)
	})

	RunVirtual(t, "without a link", func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		stop := NewCheckpoint(t)
		stop.Arm()
		_, holder, _ := LoadedBy(t, server, stop)
		waiting := Open(t, OptionsFor(proxy))
		waiter := StringCache(t, waiting, func(context.Context, string) (string, error) { return "loaded twice", nil })
		first := Reading(t.Context(), holder, "k")
		Receive(t, "the loader runs", stop.Reached)
		second := Reading(Bounded(t), waiter, "k")
		Eventually(t, "the other node waits", func() bool { return StatsOf(waiting).LeaseWaits > 0 })
		proxy.RefuseLinks(true)
		AwaitDown(t, waiting)
		stop.Release()
		for _, answers := range []<-chan Answer{first, second} {
			if a := Receive(t, "a read ends", answers); a.Value != "loaded k" || a.Err != nil {
				t.Errorf("%+v", a)
			}
		}
	})
}

func TestLoadAfterTheHolderDied(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	c := StartChild(t, server.Addr(), Slow)
	c.Say(t, "load k")
	c.Hear(t, "loading")
	c.Kill(t)
	if left := Remaining(t, server, Prefix+"blocking:k"); left <= 0 || left > time.Minute {
		t.Fatalf("the lease of the dead holder has a TTL of %v", left)
	}
	server.Do(t, "PEXPIRE", Prefix+"blocking:k", "200") // skips most of the wait
	cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
		Prefix: Prefix + "blocking:",
		Codec:  nearcache.String(),
		Load:   func(context.Context, string) (string, error) { return "loaded", nil },
	})
	Want(t, cache, "k", "loaded")
	if value, _ := Stored(t, server, Prefix+"blocking:k"); value != "loaded" {
		t.Errorf("Redis holds %q", value)
	}
}

// Anybody may write a marker, even one without an end. It delays a load; it does not prevent it.
func TestLoadDespiteAForgedLease(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		options := OptionsFor(server)
		options.RemoteTimeout = time.Second // part of the life of a lease
		client := Open(t, options)
		cache := NewCache(t, client, nearcache.Config[string]{
			Codec:       nearcache.String(),
			LoadTimeout: 100 * time.Millisecond,
			Load:        func(context.Context, string) (string, error) { return "loaded", nil },
		})
		const marker = "\x00nearcache\x00lease\x00forged"
		for _, end := range [][]string{nil, {"PX", "300"}} {
			server.Do(t, append([]string{"SET", Prefix + "k", marker}, end...)...)
			Fence(t, client)
			Want(t, cache, "k", "loaded")
			if value, _ := Stored(t, server, Prefix+"k"); value != "loaded" {
				t.Errorf("Redis holds %q", value)
			}
		}
	})
}

func TestLoadIsDetachedFromItsCallers(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"fetch", "load", "store"} {
		t.Run("leader cancelled during the "+step, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			proxy := StartProxy(t, server)
			loading, storing := NewCheckpoint(t), NewCheckpoint(t)
			options := OptionsFor(proxy)
			OneConnection(&options)
			client := Open(t, options)
			var loads atomic.Int64
			type contextKey struct{}
			cache := NewCache(t, client, nearcache.Config[string]{
				Codec: HookedCodec(nil, storing),
				Load: func(ctx context.Context, _ string) (string, error) {
					loads.Add(1)
					loading.Pass()
					if err := ctx.Err(); err != nil {
						return "", err
					}
					return fmt.Sprint("loaded for ", ctx.Value(contextKey{})), nil
				},
			})
			before := proxy.Count("GET")
			switch step {
			case "fetch":
				proxy.Hold(DataReplies)
			case "load":
				loading.Arm()
			case "store":
				storing.Arm()
			}
			ctx, cancel := context.WithCancel(context.WithValue(t.Context(), contextKey{}, "the leader"))
			first := Reading(ctx, cache, "k")
			switch step {
			case "fetch":
				Eventually(t, "the fetch is on its way", func() bool { return proxy.Count("GET") > before })
			case "load":
				Receive(t, "the loader runs", loading.Reached)
			case "store":
				Receive(t, "the value is loaded", storing.Reached)
			}
			second := Reading(t.Context(), cache, "k")
			Eventually(t, "the second reader waits", func() bool { return StatsOf(client).LocalMisses == 2 })
			cancel()
			if a := Receive(t, "the leader's read ends with its context", first); !errors.Is(a.Err, context.Canceled) {
				t.Errorf("the leader: %+v", a)
			}
			proxy.Release(DataReplies)
			loading.Release()
			storing.Release()
			if a := Receive(t, "the other read ends", second); a.Value != "loaded for the leader" || a.Err != nil {
				t.Errorf("the other reader: %+v", a)
			}
			if n := loads.Load(); n != 1 {
				t.Errorf("%d loads", n)
			}
			Eventually(t, "the value is stored", func() bool {
				value, _ := Stored(t, server, Prefix+"k")
				return value == "loaded for the leader"
			})
		})
	}

	t.Run("cancelled before", func(t *testing.T) {
		t.Parallel()
		_, cache, loads := LoadedBy(t, redistest.Start(t, redistest.Config{}), NewCheckpoint(t))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := cache.Get(ctx, "k"); !errors.Is(err, context.Canceled) {
			t.Errorf("Get: %v", err)
		}
		if _, err := cache.GetMany(ctx, []string{"k"}); !errors.Is(err, context.Canceled) {
			t.Errorf("GetMany: %v", err)
		}
		if n := loads.Load(); n != 0 {
			t.Errorf("a read whose context had ended began %d loads", n)
		}
		Want(t, cache, "k", "loaded k")
		Warm(t, cache, "k", "loaded k")
		if value, err := cache.Get(ctx, "k"); value != "loaded k" || err != nil {
			t.Errorf("a hit looks at the context: %q, %v", value, err)
		}
	})

	t.Run("waiters leave on their own", func(t *testing.T) {
		t.Parallel()
		stop := NewCheckpoint(t)
		stop.Arm()
		_, cache, loads := LoadedBy(t, redistest.Start(t, redistest.Config{}), stop)
		first := Reading(t.Context(), cache, "k")
		Receive(t, "the loader runs", stop.Reached)
		reason := errors.New("the reader has had enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		second := Reading(ctx, cache, "k")
		ctxWithDeadline, cancelDeadline := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancelDeadline()
		third := Reading(ctxWithDeadline, cache, "k")
		cancel(reason)
		if a := Receive(t, "the waiter leaves", second); !errors.Is(a.Err, reason) {
			t.Errorf("%+v", a)
		}
		if a := Receive(t, "the waiter leaves", third); !errors.Is(a.Err, context.DeadlineExceeded) {
			t.Errorf("%+v", a)
		}
		stop.Release()
		if a := Receive(t, "the leader's read ends", first); a.Value != "loaded k" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loads", n)
		}
	})
}

// What others write while a load runs lets other readers past it, and yet never two loads run at once.
func TestLoadsOfAKeyNeverOverlap(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		var running, most, loads atomic.Int64
		stop := NewCheckpoint(t)
		stop.Arm()
		cache := StringCache(t, client, func(context.Context, string) (string, error) {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			n := loads.Add(1)
			stop.Pass()
			return fmt.Sprint("load ", n), nil
		})
		first := Reading(t.Context(), cache, "k")
		Receive(t, "the first load runs", stop.Reached)
		server.Do(t, "SET", Prefix+"k", "written")
		Fence(t, client)
		Want(t, cache, "k", "written") // a reader that came later, and has left already
		server.Do(t, "DEL", Prefix+"k")
		Fence(t, client)
		misses := StatsOf(client).RemoteMisses
		second := Reading(t.Context(), cache, "k")
		Eventually(t, "the second reader found nothing", func() bool { return StatsOf(client).RemoteMisses > misses })
		select {
		case a := <-second:
			t.Errorf("the second read ended before the first load: %+v", a)
		case <-time.After(time.Second): // time for a second load to begin, if it could
		}
		stop.Release()
		if a := Receive(t, "the first read ends", first); a.Value != "load 1" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		if a := Receive(t, "the second read ends", second); a.Value != "load 2" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		if most.Load() != 1 {
			t.Errorf("%d loads ran at once", most.Load())
		}
	})
}
