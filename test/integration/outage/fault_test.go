package outage_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
)

// Redis is gone, in each of the ways in which it can be: the source still serves, once for all who ask, and nothing is
// cached of what it says, since nobody would tell when that changes.
func TestRedisUnreachable(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		name       string
		begin, end func(*testing.T, Redis, *Proxy)
	}{
		{
			name:  "killed",
			begin: func(_ *testing.T, s Redis, _ *Proxy) { s.Kill() },
			end:   func(t *testing.T, s Redis, _ *Proxy) { Check(t, s.Restart(t.Context())) },
		},
		{
			name:  "frozen",
			begin: func(t *testing.T, s Redis, _ *Proxy) { Check(t, s.Pause()) },
			end:   func(t *testing.T, s Redis, _ *Proxy) { Check(t, s.Resume()) },
		},
		{
			name:  "half-open network",
			begin: func(_ *testing.T, _ Redis, p *Proxy) { p.Hold(WholeNetwork...) },
			end:   func(_ *testing.T, _ Redis, p *Proxy) { p.Release(WholeNetwork...) },
		},
		{
			name:  "refused connections",
			begin: func(_ *testing.T, _ Redis, p *Proxy) { p.Refuse(true) },
			end:   func(_ *testing.T, _ Redis, p *Proxy) { p.Refuse(false) },
		},
	} {
		RunVirtual(t, fault.name, func(t *testing.T) {
			server := StartRedis(t)
			proxy := StartProxy(t, server)
			options := OptionsFor(proxy)
			options.RemoteTimeout = time.Second
			client := Open(t, options)
			var loads atomic.Int64
			stop := NewCheckpoint(t)
			defer stop.Release()
			cache := StringCache(t, client, func(_ context.Context, key string) (string, error) {
				loads.Add(1)
				stop.Pass()
				return "of " + key, nil
			})
			bare := NewCache(t, client, nearcache.Config[string]{Name: "bare", Prefix: Prefix + "bare:", Codec: nearcache.String()})
			Warm(t, cache, "held", "of held")

			fault.begin(t, server, proxy)
			AwaitDown(t, client)

			// Coalesced.
			loads.Store(0)
			stop.Arm()
			const readers = 500
			before := StatsOf(client).LocalBypasses
			var working sync.WaitGroup
			for range readers {
				working.Go(func() {
					if value, err := cache.Get(t.Context(), "k"); value != "of k" || err != nil {
						t.Errorf("%q, %v", value, err)
					}
				})
			}
			Eventually(t, "all readers wait", func() bool { return StatsOf(client).LocalBypasses == before+readers })
			stop.Release()
			working.Wait()
			if n := loads.Load(); n < 1 || n > 5 {
				t.Errorf("%d loads for %d readers", n, readers)
			}

			// None waits for its own timeout: Redis is asked again now and then, not by everybody.
			began := time.Now()
			for i := range 40 {
				Want(t, cache, fmt.Sprint(i), "of "+fmt.Sprint(i))
			}
			if took := time.Since(began); took > 20*options.RemoteTimeout {
				t.Errorf("40 reads took %v with a RemoteTimeout of %v", took, options.RemoteTimeout)
			}
			Want(t, cache, "held", "of held")
			items, err := cache.GetMany(t.Context(), []string{"a", "b", "held"})
			if err != nil || len(items) != 3 {
				t.Errorf("GetMany: %v, %v", items, err)
			}

			// Nothing is cached beyond the staleness bound.
			n := loads.Load()
			Want(t, cache, "k", "of k", nearcache.Fresh())
			if loads.Load() != n+1 {
				t.Error("a fresh read did not ask the source")
			}
			if cache.Explain(t.Context(), "k").Local.Deadline.Sub(localcache.Now()) > nearcache.DefaultMaxStaleness {
				t.Error("what the source said is kept for longer than the bound")
			}

			// Without a loader there is nobody to ask.
			_, err = bare.Get(t.Context(), "k")
			if !errors.Is(err, nearcache.ErrUnavailable) {
				t.Errorf("without a loader: %v", err)
			}
			Mentions(t, err, `"bare"`)
			items, err = bare.GetMany(t.Context(), []string{"k"})
			if !errors.Is(err, nearcache.ErrUnavailable) || len(items) != 0 {
				t.Errorf("GetMany without a loader: %v, %v", items, err)
			}
			if err := client.Fence(t.Context()); err == nil {
				t.Error("a fence succeeds without a link")
			}
			for what, err := range map[string]error{
				"Set": cache.Set(t.Context(), "k", "v"), "Delete": cache.Delete(t.Context(), "k"),
			} {
				if err == nil {
					t.Errorf("%s reports success", what)
				} else {
					Mentions(t, err, `"test"`, strings.ToLower(what))
				}
			}
			if e := cache.Explain(t.Context(), "k"); e.Remote.Err == nil {
				t.Errorf("Explain does not say why Redis says nothing: %v", e)
			}

			// And all is normal again.
			fault.end(t, server, proxy)
			AwaitReady(t, client)
			Eventually(t, "L1 serves again", func() bool {
				_, err := cache.Get(t.Context(), "again")
				Check(t, err)
				return InLocal(cache, "again")
			})
			if value, _ := Stored(t, server, Prefix+"again"); value != "of again" {
				t.Errorf("Redis holds %q", value)
			}
			Eventually(t, "writes succeed", func() bool { return cache.Set(t.Context(), "k", "set") == nil })
			Want(t, cache, "k", "set")
		})
	}
}

// A server that freezes in the middle of a load costs the load nothing but its storing.
func TestRedisLostDuringALoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		stop := NewCheckpoint(t)
		stop.Arm()
		options := OptionsFor(server)
		options.RemoteTimeout = time.Second
		client := Open(t, options)
		cache := StringCache(t, client, func(context.Context, string) (string, error) {
			stop.Pass()
			return "loaded", nil
		})
		first := Reading(t.Context(), cache, "k")
		Receive(t, "the loader runs", stop.Reached)
		Check(t, server.Pause())
		stop.Release()
		if a := Receive(t, "the read ends", first); a.Value != "loaded" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		if n := StatsOf(client).Unstored; n != 1 {
			t.Errorf("%d loads are counted as not stored", n)
		}
		Check(t, server.Resume())
		AwaitReady(t, client)
		Warm(t, cache, "k", "loaded")
	})
}

// Each round has its own node. A second kill could hit a handshake of the refill after the first, and a failed dial pauses reads.
func TestConnectionsKilled(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", Prefix+"k", "v")
	for i := range 4 {
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, nil)
		Warm(t, cache, "k", "v")
		server.Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
		if i%2 == 0 {
			Want(t, cache, "k", "v", nearcache.BypassL1)
		} else if items, err := cache.GetMany(t.Context(), []string{"k"}, nearcache.BypassL1); err != nil || items["k"] != "v" {
			t.Errorf("GetMany: %v, %v", items, err)
		}
		Warm(t, cache, "k", "v")
		CloseNode(t, client)
	}
}

// While the link is down, a failure pauses reads only if it shows that Redis cannot be reached.
func TestWhichFailuresPauseReads(t *testing.T) {
	for name, test := range map[string]struct {
		fail   func(*Memory)
		pauses bool
	}{
		"a broken connection": {func(m *Memory) { m.Cut(memory.Data) }, false},
		"a failed dial":       {(*Memory).Kill, true},
		"a timeout":           {func(m *Memory) { m.Freeze(memory.Data) }, true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", Prefix+"k", "v")
			options := OptionsFor(server)
			OneConnection(&options)
			client := Open(t, options)
			cache := StringCache(t, client, nil)
			server.Refuse(memory.Links)
			server.Cut(memory.Links)
			AwaitDown(t, client)

			server.SetLatency(time.Millisecond)
			time.AfterFunc(time.Millisecond/2, func() { test.fail(server) }) // while the write is on its way
			if err := cache.Set(t.Context(), "other", "v"); err == nil {
				t.Fatal("Set reports success")
			}
			if test.pauses {
				_, _ = cache.Get(t.Context(), "k") // it may be the first to dial
				_, err := cache.Get(t.Context(), "k")
				Mentions(t, err, "did not reply a moment ago")
			} else {
				Want(t, cache, "k", "v")
			}
			server.Refuse(memory.None) // for Close
			Check(t, server.Resume())
		})
	}
}

func TestMaxMemoryEviction(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.MaxStaleness = Endless
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	server.Do(t, "SET", Prefix+"k", "v")
	Fence(t, client)
	Warm(t, cache, "k", "v")
	server.Do(t, "CONFIG", "SET", "maxmemory-policy", "allkeys-random")
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	Eventually(t, "Redis has evicted the key", func() bool {
		_, ok := Stored(t, server, Prefix+"k")
		return !ok
	})
	Fence(t, client)
	if InLocal(cache, "k") {
		t.Error("L1 serves what Redis has evicted")
	}
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}
}

func TestRedisFull(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	var loads atomic.Int64
	cache := StringCache(t, client, func(context.Context, string) (string, error) { return fmt.Sprint("load ", loads.Add(1)), nil })
	server.Do(t, "SET", Prefix+"there", "v")
	server.Do(t, "CONFIG", "SET", "maxmemory", "1") // and no eviction
	Mentions(t, cache.Set(t.Context(), "k", "v"), "OOM", `"test"`, "set")
	Want(t, cache, "k", "load 1")
	Want(t, cache, "k", "load 2", nearcache.Fresh()) // stored nowhere
	items, err := cache.GetMany(t.Context(), []string{"k", "there"}, nearcache.Fresh())
	if err != nil || items["k"] != "load 3" || items["there"] != "v" {
		t.Errorf("GetMany: %v, %v", items, err)
	}
	Warm(t, cache, "there", "v")
	if !client.Health().Ready {
		t.Errorf("%+v", client.Health())
	}
	server.Do(t, "CONFIG", "SET", "maxmemory", "0")
	Eventually(t, "Redis holds what is loaded", func() bool {
		_ = Get(t, cache, "k", nearcache.Fresh())
		_, ok := Stored(t, server, Prefix+"k")
		return ok
	})
	Warm(t, cache, "k", fmt.Sprint("load ", loads.Load()))
}

// The lease is taken, and what was loaded is refused: the lease must not stay behind.
func TestRedisFullAfterALoad(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	stop := NewCheckpoint(t)
	stop.Arm()
	client := Open(t, OptionsAt(server.Addr())) // L1 keeps a result that Redis refused for MaxStaleness
	cache := StringCache(t, client, func(context.Context, string) (string, error) {
		stop.Pass()
		return "loaded", nil
	})
	first := Reading(t.Context(), cache, "k")
	Receive(t, "the loader runs", stop.Reached)
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	stop.Release()
	if a := Receive(t, "the read ends", first); a.Value != "loaded" || a.Err != nil {
		t.Errorf("%+v", a)
	}
	if value, ok := Stored(t, server, Prefix+"k"); ok {
		t.Errorf("Redis holds %q", value)
	}
	server.Do(t, "CONFIG", "SET", "maxmemory", "0")
	Warm(t, cache, "k", "loaded")
}

func TestReadOnlyServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, func(context.Context, string) (string, error) { return "loaded", nil })
	Demote(t, server)
	Mentions(t, cache.Set(t.Context(), "k", "v"), "READONLY")
	Want(t, cache, "k", "loaded")
	AwaitDown(t, client)
	server.Do(t, "REPLICAOF", "NO", "ONE")
	AwaitReady(t, client)
	Check(t, cache.Set(t.Context(), "k", "v"))
}

func TestClientPause(t *testing.T) {
	t.Parallel()

	t.Run("of all commands", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Bound })
		const pause = 3 * Bound
		began := time.Now().Truncate(time.Millisecond)                                        // Redis counts the pause in whole milliseconds
		n.Server.Do(t, "CLIENT", "PAUSE", strconv.FormatInt(pause.Milliseconds(), 10), "ALL") // not even UNPAUSE is carried out now
		AwaitPast(time.Now().Add(Bound))                                                      // so that L1 has to ask
		Want(t, n.Cache, "k", "old")
		if took := time.Since(began); took < pause {
			t.Errorf("a read past the bound was answered %v into a pause of %v", took, pause)
		}
		n.Recover(t, "old")
	})

	t.Run("of writes", func(t *testing.T) {
		t.Parallel()
		n := StartNetwork(t, func(o *nearcache.Options) { o.MaxStaleness = Endless })
		other := StringCache(t, Open(t, OptionsFor(n.Server)), nil) // a read of the writer might queue behind its write
		n.Server.Do(t, "CLIENT", "PAUSE", "600000", "WRITE")
		Want(t, n.Cache, "k", "old", nearcache.Fresh())
		ended := make(chan error, 1)
		go func() { ended <- n.Cache.Set(t.Context(), "k", "new") }()
		Eventually(t, "the write is on its way", func() bool { return n.Proxy.Count("SET", Prefix+"k") > 0 })
		Want(t, other, "k", "old")
		Check(t, n.Server.Command(t.Context(), "CLIENT", "UNPAUSE").Error())
		Check(t, Receive(t, "the write ends", ended))
		Want(t, n.Cache, "k", "new")
	})
}

func TestLogOfTheLink(t *testing.T) {
	t.Parallel()
	logged := new(Logs)
	n := StartNetwork(t, func(o *nearcache.Options) { o.Logger = logged.Logger() })
	n.Proxy.Cut(IsLink)
	Eventually(t, "a new link", func() bool { return n.Client.Health().Ready && n.Client.Stats().Link.Reconnects > 0 })
	Eventually(t, "the log tells it", func() bool {
		text := logged.String()
		return strings.Contains(text, "lost") && strings.Contains(text, "live")
	})
	if text := logged.String(); strings.Contains(text, "old") || strings.Contains(text, Prefix) {
		t.Errorf("the log has a key or a value:\n%s", text)
	}
}
