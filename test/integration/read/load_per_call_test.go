package read_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// These tests cover the reads of a cache with Config.LoadPerCall. Package write_test covers its invalidations.

var perCall = nearcache.Config[string]{LoadPerCall: true}

func loadInto(t *testing.T, cache funcCache, key string, load keyLoader) {
	t.Helper()
	if _, err := cache.GetFunc(t.Context(), key, load); err != nil && !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("GetFunc(%q) returned %v", key, err)
	}
}

// wantAnswer reads without a loader. want is the value or the kind of error, and then the source.
func wantAnswer(ctx context.Context, t *testing.T, cache funcCache, key, want string, options ...nearcache.ReadOption) {
	t.Helper()
	item, err := cache.GetItem(ctx, key, options...)
	got := item.Value
	for name, kind := range map[string]error{
		"not found": nearcache.ErrNotFound, "not cached": nearcache.ErrNotCached, "unavailable": nearcache.ErrUnavailable,
	} {
		if errors.Is(err, kind) {
			got += name
		}
	}
	if got += ", " + item.Source.String(); got != want {
		t.Errorf("GetItem(%q) returned %q with the error %v, want %q", key, got, err, want)
	}
}

func TestReadWithoutALoaderUsesBothTiers(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		ctx, server := t.Context(), StartMemory(t)
		config := nearcache.Config[string]{LoadPerCall: true, NegativeTTL: time.Minute}
		loading, reading := open.onNewNode(t, server, config), open.onNewNode(t, server, config)
		loadInto(t, loading, "row", Always("v"))
		loadInto(t, loading, "absent", FromSource)
		time.Sleep(time.Second)

		wantAnswer(ctx, t, reading, "row", "v, redis")
		wantAnswer(ctx, t, reading, "row", "v, l1")
		wantAnswer(ctx, t, reading, "absent", "not found, redis")
		for _, options := range [][]nearcache.ReadOption{nil, nil, {nearcache.NoStore}, {nearcache.BypassRedis}} {
			wantAnswer(ctx, t, reading, "uncached", "not cached, none", options...)
		}
		items, err := reading.GetMany(ctx, []string{"row", "absent", "uncached"})
		failures := KeyErrorsOf(t, err)
		if len(items) != 1 || len(failures) != 1 || !errors.Is(failures["uncached"], nearcache.ErrNotCached) {
			t.Errorf("GetMany returned %v, %v", items, err)
		}
	})
}

// NegativeTTL must not cache a miss, because the row may exist.
func TestReadWithoutALoaderCachesNoMiss(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		config := nearcache.Config[string]{LoadPerCall: true, NegativeTTL: time.Minute}
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		wantAnswer(t.Context(), t, cache, "k", "not cached, none")
		if explanation := cache.Explain(t.Context(), "k"); explanation.Local.Present {
			t.Errorf("L1 holds a result:\n%v", explanation)
		}
	})
}

func TestReadWithoutALoaderWaitsForARunningLoad(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		server := StartMemory(t)
		loading, other := open.onNewNode(t, server, perCall), open.onNewNode(t, server, perCall)
		var reading sync.WaitGroup
		reading.Go(func() {
			loadInto(t, loading, "k", func(context.Context, string) (string, error) {
				time.Sleep(time.Second)
				return "v", nil
			})
		})
		time.Sleep(time.Millisecond)
		for _, cache := range []funcCache{loading, other} {
			reading.Go(func() { wantAnswer(t.Context(), t, cache, "k", "v, shared-load") })
		}
		reading.Wait()
	})
}

// Other nodes load a missing row one after another. Each stores nothing, and the next has taken its lease at once.
func TestReadWithoutALoaderWaitsForNoChainOfLoads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const loadTime = 100 * time.Millisecond
		server := StartMemory(t)
		loading := NewCache(t, Open(t, OptionsFor(server)), perCall)
		reading := NewCache(t, Open(t, OptionsFor(server)), perCall)
		var leases []string
		for range 10 {
			loadInto(t, loading, "k", func(context.Context, string) (string, error) {
				lease, _ := Stored(t, server, Prefix+"k")
				leases = append(leases, lease)
				return "", nearcache.ErrNotFound
			})
		}
		var chain sync.WaitGroup
		chain.Go(func() {
			for _, lease := range leases {
				server.Do(t, "SET", Prefix+"k", lease, "PX", "1000")
				time.Sleep(loadTime)
			}
		})
		time.Sleep(loadTime / 2)
		began := time.Now()
		wantAnswer(t.Context(), t, reading, "k", "not cached, none")
		if took := time.Since(began); took == 0 || took > 2*loadTime {
			t.Errorf("the read has waited %v for loads of %v", took, loadTime)
		}
		chain.Wait()
	})
}

func TestReadWithoutALoaderWaitsForALiveNodeButNotForADeadOne(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		loading, reading := NewCache(t, client, perCall), NewCache(t, Open(t, OptionsFor(server)), perCall)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var lease string
		var slow sync.WaitGroup
		slow.Go(func() {
			loadInto(t, loading, "k", func(context.Context, string) (string, error) {
				lease, _ = Stored(t, server, Prefix+"k")
				time.Sleep(2500 * time.Millisecond)
				return "v", nil
			})
		})
		time.Sleep(time.Millisecond)
		wantAnswer(ctx, t, reading, "k", "v, shared-load")
		slow.Wait()

		Check(t, client.Close(t.Context()))
		time.Sleep(time.Minute)
		server.Do(t, "SET", Prefix+"abandoned", lease, "PX", "5000")
		began := time.Now()
		wantAnswer(t.Context(), t, reading, "abandoned", "not cached, none")
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the read has waited %v for a dead node", took)
		}
	})
}

func TestReadWithoutALoaderTakesNoErrorOfALargerBatch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), perCall)
		failing := func(context.Context, []string) (map[string]string, error) {
			time.Sleep(100 * time.Millisecond)
			return nil, errors.New("invalid input syntax: bad")
		}
		var batch sync.WaitGroup
		batch.Go(func() { _, _ = cache.GetManyFunc(t.Context(), []string{"k", "bad"}, failing) })
		time.Sleep(time.Microsecond) // the batch has begun its fetch, which the read then shares
		wantAnswer(t.Context(), t, cache, "k", "not cached, none")
		batch.Wait()
	})
}

// A reader stays beyond SoftTimeout only to keep its own load from being cancelled.
func TestReadWithoutALoaderObeysSoftTimeoutWithRequestScoped(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		config := nearcache.Config[string]{
			LoadPerCall: true, RequestScoped: true, TTL: time.Second,
			FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: 50 * time.Millisecond},
		}
		loading := NewCache(t, Open(t, OptionsFor(server)), config)
		reading := NewCache(t, Open(t, OptionsFor(server)), config)
		loadInto(t, reading, "k", Always("old"))
		time.Sleep(2 * time.Second)
		var slow sync.WaitGroup
		slow.Go(func() {
			loadInto(t, loading, "k", func(context.Context, string) (string, error) {
				time.Sleep(3 * time.Second)
				return "new", nil
			})
		})
		time.Sleep(time.Millisecond)
		wantAnswer(t.Context(), t, reading, "k", "old, last-good")
		slow.Wait()
	})
}

// GetFunc joins the fetch of a Get, which loads nothing. Another Get has begun the next fetch before GetFunc can.
func TestReadWithALoaderDoesNotStarveAmongReadsWithout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const latency = time.Millisecond
		server := StartMemory(t)
		route, options := server.Server.NewRoute(), OptionsFor(server)
		route.SetLatency(latency)
		options.Redis.DialCtxFn = route.Option().DialCtxFn
		cache := NewCache(t, Open(t, options), perCall)
		for _, key := range Numbered("k", 5) {
			var polling sync.WaitGroup
			for range 200 {
				polling.Go(func() {
					for err := nearcache.ErrNotCached; errors.Is(err, nearcache.ErrNotCached); {
						_, err = cache.Get(t.Context(), key)
					}
				})
			}
			time.Sleep(latency / 2)
			began, source := time.Now(), NewSource(map[string]string{key: "v"})
			var loading sync.WaitGroup
			for range 3 {
				loading.Go(func() { loadInto(t, cache, key, source.Load) })
			}
			loading.Wait()
			if took, loads := time.Since(began), source.Loads.Load(); took > 50*latency || loads != 1 {
				t.Errorf("GetFunc has taken %v and %d loads, with a latency of %v", took, loads, latency)
			}
			polling.Wait()
		}
	})
}

func TestReadWithoutALoaderGetsWhatAnOutageHasLoaded(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		server := StartMemory(t)
		cache := open.onNewNode(t, server, perCall)
		server.Kill()
		time.Sleep(10 * time.Second)
		wantAnswer(t.Context(), t, cache, "k", "unavailable, none")
		loadInto(t, cache, "k", Always("v"))
		wantAnswer(t.Context(), t, cache, "k", "v, l1")
	})
}

func TestFailSafeCoversAnOutageButNoMissOfAReadWithoutALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server := t.Context(), StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
			LoadPerCall: true, TTL: time.Second, NegativeTTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		})
		loadInto(t, cache, "k", Always("v"))
		time.Sleep(2 * time.Second)
		wantAnswer(ctx, t, cache, "k", "not cached, none")

		passesOnAMiss := func(ctx context.Context, _ string) (string, error) { return cache.Get(ctx, "other") }
		if value, err := cache.GetFunc(ctx, "k", passesOnAMiss); value != "v" || err != nil {
			t.Errorf("after its loader has failed, GetFunc returned %q, %v", value, err)
		}

		server.Kill()
		time.Sleep(10 * time.Second)
		wantAnswer(ctx, t, cache, "k", "v, last-good")
		wantAnswer(ctx, t, cache, "k", "unavailable, none", nearcache.NoLoad())
	})
}

func TestReadWithoutALoaderDoesNotDenyAChangedItem(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		cache := open.onNewNode(t, StartMemory(t), perCall)
		loadInto(t, cache, "k", Always("old"))
		_, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			Check(t, cache.Invalidate(ctx, "k"))
			wantAnswer(ctx, t, cache, "k", "not cached, none")
			if items, err := cache.GetMany(ctx, []string{"k"}); !errors.Is(err, nearcache.ErrNotCached) {
				t.Errorf("GetMany returned %v, %v", items, err)
			}
			return nil
		})
		Check(t, err)
	})
}

func TestLoadPerCallRefusesUpdate(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		cache := open.onNewNode(t, StartMemory(t), perCall)
		loadInto(t, cache, "cached", Always("v"))
		for _, key := range []string{"cached", "uncached"} {
			_, err := cache.Update(t.Context(), key, func(string, bool) (string, error) { return "changed", nil })
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Fatalf("Update(%q) returned %v", key, err)
			}
			Mentions(t, err, "LoadPerCall", "Config.Load instead", "Invalidate")
		}
		wantAnswer(t.Context(), t, cache, "cached", "v, redis")
	})
}

func TestWarmOnlyReadsRedisWithLoadPerCall(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		ctx, server := t.Context(), StartMemory(t)
		loadInto(t, open.onNewNode(t, server, perCall), "cached", Always("v"))
		cache, keys := open.onNewNode(t, server, perCall), slices.Values([]string{"cached", "uncached"})
		Check(t, cache.Warm(ctx, keys, nearcache.BulkOptions{}))
		wantAnswer(ctx, t, cache, "cached", "v, l1")
		wantAnswer(ctx, t, cache, "uncached", "not cached, none")

		server.Kill()
		if err := cache.Warm(ctx, keys, nearcache.BulkOptions{}); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("without Redis, Warm returned %v", err)
		}
	})
}

func TestRefreshInvalidatedOnlyReadsRedisWithLoadPerCall(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server, source := t.Context(), StartMemory(t), NewSource(map[string]string{"k": "old"})
		config := nearcache.Config[string]{LoadPerCall: true, RefreshInvalidated: 100}
		reader := NewCache(t, Open(t, OptionsFor(server)), config)
		writer := NewCache(t, Open(t, OptionsFor(server)), config)
		for range 2000 { // makes the key hot
			loadInto(t, reader, "k", source.Load)
			time.Sleep(time.Millisecond)
		}
		Check(t, writer.Set(ctx, "k", "new"))
		time.Sleep(time.Second)
		wantAnswer(ctx, t, reader, "k", "new, l1")

		Check(t, writer.Invalidate(ctx, "k"))
		time.Sleep(time.Second)
		wantAnswer(ctx, t, reader, "k", "not cached, none")
		if n := source.Loads.Load(); n != 1 {
			t.Errorf("the loader has run %d times, want 1", n)
		}
	})
}

func TestShadowComparesTheHitsThatBringALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
		cache := NewCache(t, client, nearcache.Config[string]{LoadPerCall: true, DetachedRefresh: true, Shadow: nearcache.Shadow{SampleRate: 1}})
		loadInto(t, cache, "k", Always("old"))
		wantAfter := func(read string, want nearcache.ShadowStats) {
			t.Helper()
			time.Sleep(time.Second)
			if got := StatsOf(client).Shadow; got != want {
				t.Errorf("after %s: %+v, want %+v", read, got, want)
			}
		}
		Warm(t, cache, "k", "old")
		wantAfter("Get", nearcache.ShadowStats{})
		loadInto(t, cache, "k", Always("old"))
		wantAfter("GetFunc", nearcache.ShadowStats{Same: 1})
		_, err := cache.GetManyFunc(ctx, []string{"k"}, rowsOf("new"))
		Check(t, err)
		wantAfter("GetManyFunc", nearcache.ShadowStats{Same: 1, Different: 1})
	})
}

func TestLoadPerCallWorksWithoutRedis(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		ctx := t.Context()
		cache := open(t, nearcachetest.NewClient(t, nearcache.Options{Prefixes: []string{Prefix}}), perCall)
		wantAnswer(ctx, t, cache, "k", "not cached, none")
		loadInto(t, cache, "k", Always("v"))
		wantAnswer(ctx, t, cache, "k", "v, l1")
		Check(t, cache.Invalidate(ctx, "k"))
		wantAnswer(ctx, t, cache, "k", "not cached, none")
	})
}

func TestLoadPerCallRefusesWhatCannotWork(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		client := Open(t, nearcache.Options{Bus: bus})
		for remedy, config := range map[string]nearcache.Config[string]{
			"conflicts with Load": {Load: Always("v")},
			"and LoadMany":        {LoadMany: rowsOf("v")},
			"needs Redis":         {RefreshInvalidated: 1},
		} {
			config.Name, config.Prefix, config.LoadPerCall = "test", Prefix, true
			_, err := nearcache.New(client, config)
			Mentions(t, err, "LoadPerCall", remedy)
		}
	})
}

// A read without a loader asks Redis for one key of a page, just before the page does.
func TestReadWithoutALoaderDoesNotSplitABatch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), perCall)
		server.SetLatency(time.Millisecond)
		keys := Numbered("", 20)
		without := Reading(t.Context(), cache, keys[3])
		time.Sleep(time.Millisecond / 2)

		var queries [][]string
		load := func(_ context.Context, keys []string) (map[string]string, error) {
			queries = append(queries, keys)
			time.Sleep(600 * time.Millisecond)
			rows := make(map[string]string)
			for _, key := range keys {
				rows[key] = "row"
			}
			return rows, nil
		}
		page, err := cache.GetManyFunc(t.Context(), keys, load)
		<-without
		if err != nil || len(page) != len(keys) || len(queries) != 1 {
			t.Errorf("got %d rows and the error %v from the queries %v, want all rows from one", len(page), err, queries)
		}
	})
}

// The loaders of two items each look at the other item.
func TestLoadersThatLookAtEachOtherNeedNoLoad(t *testing.T) {
	for name, c := range map[string]struct {
		options  []nearcache.ReadOption
		twoNodes bool
		want     error // of at least one read
	}{
		"one node":  {want: nearcache.ErrLoadCycle},
		"two nodes": {twoNodes: true, want: context.DeadlineExceeded},
		"NoLoad":    {twoNodes: true, options: []nearcache.ReadOption{nearcache.NoLoad()}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			first := NewCache(t, Open(t, OptionsFor(server)), perCall)
			second := first
			if c.twoNodes {
				second = NewCache(t, Open(t, OptionsFor(server)), perCall)
			}
			read := func(cache *nearcache.Cache[string], key, other string) error {
				_, err := cache.GetFunc(t.Context(), key, func(ctx context.Context, _ string) (string, error) {
					time.Sleep(time.Second)
					if _, err := cache.Get(ctx, other, c.options...); !errors.Is(err, nearcache.ErrNotCached) {
						return "row", err
					}
					return "row", nil
				})
				return err
			}
			ofSecond := make(chan error)
			go func() { ofSecond <- read(second, "b", "a") }()
			if err := errors.Join(read(first, "a", "b"), <-ofSecond); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}
