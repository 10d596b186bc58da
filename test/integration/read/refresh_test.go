package read_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// due is a node of a fleet whose items are due after a tenth of their TTL.
func due(t *testing.T, server Redis, load func(context.Context, string) (string, error)) (*nearcache.Client, *nearcache.Cache[string]) {
	t.Helper()
	client := Open(t, OptionsFor(server))
	return client, NewCache(t, client, nearcache.Config[string]{
		Codec: nearcache.String(), TTL: time.Hour, DetachedRefresh: true, RefreshAhead: 0.9, LoadTimeout: Patience, NegativeTTL: time.Minute, Load: load,
	})
}

// becomeDue waits until an item with a TTL of 60 seconds is due on the nodes that have stored or read it.
func becomeDue() { time.Sleep(7 * time.Second) }

// Of all nodes that read an item shortly before its end one loads it anew, while all go on reading, and then all have the new value.
func TestRefreshAheadOnceInTheFleet(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		stop := NewCheckpoint(t)
		stop.Arm()
		var loads atomic.Int64
		var clients []*nearcache.Client
		var caches []*nearcache.Cache[string]
		for range 4 {
			client, cache := due(t, server, func(ctx context.Context, _ string) (string, error) {
				if previous, ok := nearcache.Previous[string](ctx); previous != "old" {
					t.Errorf("the loader is told of %q, %t", previous, ok)
				}
				loads.Add(1)
				stop.Pass()
				return "new", nil
			})
			clients, caches = append(clients, client), append(caches, cache)
		}
		server.Do(t, "SET", Prefix+"k", "old", "EX", "60")
		for i, cache := range caches {
			Fence(t, clients[i])
			Warm(t, cache, "k", "old")
		}
		becomeDue()
		for _, cache := range caches {
			for range 10 {
				Want(t, cache, "k", "old")
			}
		}
		Receive(t, "one node loads", stop.Reached)
		for _, cache := range caches {
			Want(t, cache, "k", "old") // nobody waits for it
		}
		stop.Release()
		Eventually(t, "Redis holds the new value", func() bool { value, _ := Stored(t, server, Prefix+"k"); return value == "new" })
		for _, cache := range caches {
			Want(t, cache, "k", "new", nearcache.Fresh())
			Warm(t, cache, "k", "new")
		}
		if life := Remaining(t, server, Prefix+"k"); life < 50*time.Minute {
			t.Errorf("it lives for %v", life)
		}
		if loads.Load() != 1 {
			t.Errorf("%d loads", loads.Load())
		}
	})
}

// What is written during the load stays, even if it has the bytes of the old value.
func TestRefreshAheadYieldsToWriters(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]struct {
		arguments []string
		want      string
	}{
		"another value":  {[]string{"SET", Prefix + "k", "written", "EX", "600"}, "written"},
		"the same value": {[]string{"SET", Prefix + "k", "old", "EX", "3600"}, "old"},
		"no end":         {[]string{"SET", Prefix + "k", "old"}, "old"},
		"deleted":        {[]string{"DEL", Prefix + "k"}, ""},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartRedis(t)
			stop := NewCheckpoint(t)
			stop.Arm()
			client, cache := due(t, server, func(context.Context, string) (string, error) {
				stop.Pass()
				return "loaded", nil
			})
			server.Do(t, "SET", Prefix+"k", "old", "EX", "60")
			Fence(t, client)
			Warm(t, cache, "k", "old")
			becomeDue()
			Want(t, cache, "k", "old")
			Receive(t, "the load runs", stop.Reached)
			server.Do(t, write.arguments...)
			stop.Release()
			Eventually(t, "the load has ended", func() bool { return StatsOf(client).Unstored == 1 })
			if value, _ := Stored(t, server, Prefix+"k"); value != write.want {
				t.Errorf("Redis holds %q, want %q", value, write.want)
			}
		})
	}
}

func TestRefreshAheadThatFails(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		err error
		is  func(*testing.T, Redis, *nearcache.Cache[string])
	}{
		"error": {errors.New("the database is on fire"), func(t *testing.T, _ Redis, cache *nearcache.Cache[string]) {
			Want(t, cache, "k", "old")
		}},
		"absent": {nearcache.ErrNotFound, func(t *testing.T, server Redis, cache *nearcache.Cache[string]) {
			Eventually(t, "it is remembered", func() bool {
				_, err := cache.Get(t.Context(), "k", nearcache.Fresh())
				return errors.Is(err, nearcache.ErrNotFound)
			})
		}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartRedis(t)
			client, cache := due(t, server, func(context.Context, string) (string, error) { return "", test.err })
			server.Do(t, "SET", Prefix+"k", "old", "EX", "60")
			Fence(t, client)
			Warm(t, cache, "k", "old")
			becomeDue()
			for range 5 {
				_, _ = cache.Get(t.Context(), "k")
			}
			Eventually(t, "the load has run", func() bool { return StatsOf(client).Loads == 1 })
			test.is(t, server, cache)
			if n := StatsOf(client).Loads; n != 1 {
				t.Errorf("%d loads", n)
			}
		})
	}
}

// What is not due, or has no end, is left alone.
func TestRefreshAheadWaits(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client, cache := due(t, server, func(context.Context, string) (string, error) { return "loaded", nil })
		server.Do(t, "SET", Prefix+"endless", "v")
		server.Do(t, "SET", Prefix+"young", "v", "EX", "3600")
		Fence(t, client)
		for _, key := range []string{"endless", "young"} {
			Warm(t, cache, key, "v")
			Want(t, cache, key, "v")
		}
		time.Sleep(time.Second)
		if n := StatsOf(client).Loads; n != 0 {
			t.Errorf("%d loads", n)
		}
		_, err := nearcache.New(client, nearcache.Config[string]{Name: "c", Prefix: Prefix + "c:", RefreshAhead: 1})
		Mentions(t, err, "RefreshAhead", "less than 1")
	})
}

// Past its TTL a value is served while one load runs, and is as coherent as before.
func TestStaleWhileRevalidate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		source, loading := NewSource(map[string]string{"a": "1"}), NewCheckpoint(t)
		cache := NewCache(t, client, nearcache.Config[string]{
			Name: "test", Prefix: Prefix, Codec: nearcache.String(), TTL: time.Millisecond, LocalTTL: time.Hour, DetachedRefresh: true, StaleWhileRevalidate: time.Hour, LoadTimeout: Patience,
			Load: func(ctx context.Context, key string) (string, error) {
				value, err := source.Load(ctx, key)
				loading.Pass()
				return value, err
			},
		})
		ctx := Bounded(t)
		Want(t, cache, "a", "1")
		source.Set("a", "2") // and nobody says so
		loading.Arm()
		Eventually(t, "a read past the TTL begins a load", func() bool {
			Want(t, cache, "a", "1")
			return source.Loads.Load() == 2
		})
		Receive(t, "the load", loading.Reached)
		Eventually(t, "GetItem shows it", func() bool {
			item, err := cache.GetItem(ctx, "a")
			return err == nil && item.Value == "1" && item.Revalidating && !item.Stale
		})
		// An invalidation ends the value all the same, and what is being loaded is not put over what was written.
		server.Do(t, "SET", Prefix+"a", "3", "EX", "7200")
		Want(t, cache, "a", "3", nearcache.Fresh())
		loading.Release()
		Eventually(t, "the load has ended", func() bool { return StatsOf(client).Unstored == 1 })
		Want(t, cache, "a", "3", nearcache.Fresh())

		Check(t, cache.Set(ctx, "b", "1", nearcache.TTL(time.Minute)))
		Check(t, cache.Set(ctx, "c", "1"))
		Check(t, cache.Touch(ctx, "c"))
		for key, most := range map[string]time.Duration{"b": time.Hour + time.Minute, "c": time.Hour + time.Second} {
			if left := cache.Explain(ctx, key).Remote.TTL; left > most || left < time.Minute*59 {
				t.Errorf("%q has %v left in Redis", key, left)
			}
		}
	})
}

// What nobody else announced is replaced by what the source says.
func TestStaleWhileRevalidateStoresWhatItLoaded(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		source := NewSource(map[string]string{"a": "1"})
		cache := NewCache(t, client, nearcache.Config[string]{
			Name: "test", Prefix: Prefix, Codec: nearcache.String(), TTL: time.Millisecond, DetachedRefresh: true, StaleWhileRevalidate: time.Hour, Load: source.Load,
		})
		Want(t, cache, "a", "1")
		source.Set("a", "2")
		Eventually(t, "the new value is read", func() bool { return Get(t, cache, "a") == "2" })
		if errors := StatsOf(client).LoadErrors; errors != 0 {
			t.Errorf("%d loads failed", errors)
		}
	})
}

// With a short life, each end of it is preceded by a refresh: no reader ever loads but the first.
func TestRefreshAheadAgainAndAgain(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[string]{
			Codec: nearcache.String(), TTL: 3 * time.Second, DetachedRefresh: true, RefreshAhead: 0.95, // due after 150 ms
			Load: func(context.Context, string) (string, error) { return "v", nil },
		})
		Eventually(t, "four refreshes of one key", func() bool {
			Want(t, cache, "k", "v")
			return StatsOf(client).Refreshes >= 4
		})
		Eventually(t, "they are over", func() bool { stats := StatsOf(client); return stats.Loads > stats.Refreshes })
		if stats := StatsOf(client); stats.Loads != stats.Refreshes+1 {
			t.Errorf("%d loads, %d of them refreshes", stats.Loads, stats.Refreshes)
		}
	})
}

// What is due when it is found in Redis is loaded anew, though L1 never had it.
func TestRefreshAheadOfWhatRedisHolds(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		_, cache := due(t, server, Always("new"))
		Check(t, cache.Set(t.Context(), "k", "old", nearcache.TTL(time.Minute)))
		becomeDue()
		if InLocal(cache, "k") {
			t.Fatal("L1 has the item before the first read")
		}
		Want(t, cache, "k", "old")
		time.Sleep(time.Second)
		if value, _ := Stored(t, server, Prefix+"k"); value != "new" {
			t.Errorf("Redis holds %q", value)
		}
	})
}

// The refresh point follows the item's own TTL. A node that did not store the item goes by the TTL that is left at its first fetch.
func TestRefreshAheadFollowsTheTTLOfTheItem(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		config nearcache.Config[string]
		write  []nearcache.WriteOption
	}{
		"Until": {config: nearcache.Config[string]{TTL: time.Hour, Entry: func(string, string) nearcache.EntryOptions {
			return nearcache.Until(time.Now().Add(10 * time.Second))
		}}},
		"TTL of a write": {config: nearcache.Config[string]{TTL: time.Hour}, write: []nearcache.WriteOption{nearcache.TTL(10 * time.Second)}},
		"Jitter":         {config: nearcache.Config[string]{TTL: 10 * time.Second, Jitter: 0.9}},
	} {
		for _, where := range []string{"the writer", "another node"} {
			RunVirtual(t, name+" on "+where, func(t *testing.T) {
				server, source, config := StartRedis(t), NewSource(map[string]string{"k": "new"}), test.config
				config.Codec, config.RefreshAhead = nearcache.String(), 0.25 // and no Load: the reads bring the loader
				config.DetachedRefresh = true
				cache := NewCache(t, Open(t, OptionsFor(server)), config)
				Check(t, cache.Set(t.Context(), "k", "old", test.write...))
				if where == "another node" {
					cache = NewCache(t, Open(t, OptionsFor(server)), config)
				}
				began, ttl := time.Now(), Remaining(t, server, Prefix+"k")
				for _, percent := range []time.Duration{0, 70, 80} {
					AwaitPast(began.Add(ttl * percent / 100))
					if source.Loads.Load() != 0 {
						t.Fatalf("a refresh before %d %% of %v", percent, ttl)
					}
					wantFunc(t, cache, "k", source.Load, "old")
				}
				AwaitPast(began.Add(ttl * 85 / 100)) // with Jitter, the new value may expire after one second
				if value, _ := Stored(t, server, Prefix+"k"); value != "new" || source.Loads.Load() != 1 {
					t.Errorf("at 85 %% of %v Redis holds %q, after %d loads", ttl, value, source.Loads.Load())
				}
			})
		}
	}
}

// An item that ends while it is loaded anew is not loaded by its readers, too, on whichever node.
func TestRefreshAheadPastTheEnd(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		stop := NewCheckpoint(t)
		stop.Arm()
		var loads atomic.Int64
		load := func(context.Context, string) (string, error) {
			loads.Add(1)
			stop.Pass()
			return "new", nil
		}
		client, one := due(t, server, load)
		_, two := due(t, server, load)
		server.Do(t, "SET", Prefix+"k", "old", "PX", "2000")
		Fence(t, client)
		Want(t, one, "k", "old")
		time.Sleep(300 * time.Millisecond)
		Want(t, one, "k", "old")
		Receive(t, "it is loaded anew", stop.Reached)
		Eventually(t, "the old value has ended", func() bool { value, _ := Stored(t, server, Prefix+"k"); return value != "old" })
		readers := []<-chan Answer{Reading(t.Context(), one, "k"), Reading(t.Context(), two, "k", nearcache.Fresh())}
		Eventually(t, "the other node waits", func() bool { return two.Explain(t.Context(), "k").Remote.Leased })
		stop.Release()
		for i, reader := range readers {
			if got := Receive(t, "a reader", reader); got.Value != "new" || got.Err != nil {
				t.Errorf("reader %d: %+v", i, got)
			}
		}
		if loads.Load() != 1 {
			t.Errorf("%d loads", loads.Load())
		}
	})
}

// If it is not known whether a refresh has put a lease in the place of an item that ends, no other node waits for that lease.
func TestRefreshWithADoubtfulLease(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy, loading := StartProxy(t, server), NewCheckpoint(t)
		options := OptionsFor(proxy)
		options.RemoteTimeout = 300 * time.Millisecond
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{
			Codec: nearcache.String(), TTL: time.Hour, DetachedRefresh: true, RefreshAhead: 0.5,
			Load: func(context.Context, string) (string, error) {
				loading.Pass()
				return "new", nil
			},
		})
		other := StringCache(t, Open(t, OptionsFor(server)), func(context.Context, string) (string, error) { return "other", nil })
		server.Do(t, "SET", Prefix+"before", "old", "PX", "20000")
		Eventually(t, "an item is refreshed, so that the server knows the script", func() bool { return Get(t, cache, "before") == "new" })
		loading.Arm()
		leased := make(chan struct{})
		unanswered := sync.OnceFunc(func() {
			proxy.Hold(DataReplies)
			close(leased)
		})
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if (Request{Args: args}).Is("EVALSHA") {
				unanswered()
			}
			return args, true
		})
		server.Do(t, "SET", Prefix+"k", "old", "PX", "2000")
		Eventually(t, "the item is loaded", func() bool {
			Get(t, cache, "k")
			return !loading.Armed.Load()
		})
		Receive(t, "a lease takes its place", leased)
		time.Sleep(2 * options.RemoteTimeout)
		proxy.Release(DataReplies)
		loading.Release()
		began := time.Now()
		if _, err := other.Get(t.Context(), "k"); err != nil || time.Since(began) > nearcache.DefaultLoadTimeout/2 {
			t.Errorf("another node has waited %v: %v", time.Since(began), err)
		}
	})
}
