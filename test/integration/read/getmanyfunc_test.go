package read_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type (
	keyLoader   = func(context.Context, string) (string, error)
	batchLoader = func(context.Context, []string) (map[string]string, error)
)

// A funcCache is a cache of strings of any kind.
type funcCache interface {
	cachetest.Items[string]
	GetItem(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)
	GetFunc(context.Context, string, keyLoader, ...nearcache.ReadOption) (string, error)
	GetManyFunc(context.Context, []string, batchLoader, ...nearcache.ReadOption) (map[string]string, error)
	Warm(context.Context, iter.Seq[string], nearcache.BulkOptions) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
}

type openFuncCache func(*testing.T, *nearcache.Client, nearcache.Config[string]) funcCache

var funcCaches = map[string]openFuncCache{
	"Cache": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) funcCache {
		return NewCache(t, client, config)
	},
	"Tagged": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) funcCache {
		config.Name = "test"
		return NewTagged(t, client, config)
	},
	"CacheOf": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) funcCache {
		return NewTyped(t, client, config)
	},
}

// onEachFuncCache runs a test in virtual time for each kind of cache.
func onEachFuncCache(t *testing.T, name string, test func(*testing.T, openFuncCache)) {
	for kind, open := range funcCaches {
		RunVirtual(t, strings.TrimSpace(kind+" "+name), func(t *testing.T) { test(t, open) })
	}
}

func (open openFuncCache) onNewNode(t *testing.T, server Redis, config nearcache.Config[string]) funcCache {
	return open(t, Open(t, OptionsFor(server)), config)
}

// rowsOf returns a batch loader that has one value for every key.
func rowsOf(value string) batchLoader {
	return func(_ context.Context, keys []string) (map[string]string, error) {
		rows := make(map[string]string)
		for _, key := range keys {
			rows[key] = value
		}
		return rows, nil
	}
}

// A batchCall is one call of GetManyFunc. It records the keys that its loader gets.
type batchCall struct {
	keys      []string
	queryTime time.Duration

	mu      sync.Mutex
	queries []string
}

func callFor(keys string) *batchCall { return &batchCall{keys: strings.Fields(keys)} }

func (c *batchCall) load(ctx context.Context, keys []string) (map[string]string, error) {
	c.mu.Lock()
	c.queries = append(c.queries, strings.Join(slices.Sorted(slices.Values(keys)), " "))
	c.mu.Unlock()
	if err := background.Pause(ctx, c.queryTime); err != nil {
		return nil, err
	}
	return rowsOf("row")(ctx, keys)
}

// read expects an item for every key.
func (c *batchCall) read(ctx context.Context, t *testing.T, cache funcCache) {
	t.Helper()
	if items, err := cache.GetManyFunc(ctx, c.keys, c.load); len(items) != len(c.keys) || err != nil {
		t.Errorf("GetManyFunc returned %d of %d items, %v", len(items), len(c.keys), err)
	}
}

func (c *batchCall) wantQueries(t *testing.T, want ...string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.queries, want) {
		t.Errorf("the loader of %.100s has got %.100q, want %q", strings.Join(c.keys, " "), c.queries, want)
	}
}

func TestGetManyFuncLoadsWhatIsNotCached(t *testing.T) {
	for style, config := range map[string]nearcache.Config[string]{
		"without a loader": {},
		"with LoadPerCall": {LoadPerCall: true},
		"beside Load":      {Load: Always("configured")},
		"beside LoadMany":  {LoadMany: rowsOf("configured")},
	} {
		onEachFuncCache(t, style, func(t *testing.T, open openFuncCache) {
			cache := open.onNewNode(t, StartMemory(t), config)
			Check(t, cache.Set(t.Context(), "b", "cached"))
			call := callFor("a b c a")
			items, err := cache.GetManyFunc(t.Context(), call.keys, call.load)
			if want := map[string]string{"a": "row", "b": "cached", "c": "row"}; !maps.Equal(items, want) || err != nil {
				t.Errorf("GetManyFunc returned %v, %v; want %v", items, err, want)
			}
			callFor("a b c").read(t.Context(), t, cache)
			call.wantQueries(t, "a c")
		})
	}
}

func TestGetManyFuncWithANilLoaderIsGetMany(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		cache := open.onNewNode(t, StartMemory(t), nearcache.Config[string]{Load: Always("configured")})
		if items, err := cache.GetManyFunc(t.Context(), []string{"a"}, nil); items["a"] != "configured" || err != nil {
			t.Errorf("GetManyFunc returned %v, %v", items, err)
		}
	})
}

func TestGetManyFuncSharesErrorsAndOmittedKeys(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		cache := open.onNewNode(t, StartMemory(t), nearcache.Config[string]{LoadPerCall: true})
		keys, broken := []string{"found", "failed", "omitted"}, errors.New("broken")
		check := func(load batchLoader) {
			items, err := cache.GetManyFunc(t.Context(), keys, load)
			failures := KeyErrorsOf(t, err)
			if len(items) != 1 || items["found"] != "row" || len(failures) != 1 || !errors.Is(failures["failed"], broken) {
				t.Errorf("GetManyFunc returned %v, %v", items, err)
			}
		}
		var first sync.WaitGroup
		first.Go(func() {
			check(func(_ context.Context, keys []string) (map[string]string, error) {
				time.Sleep(time.Second)
				clear(keys) // a loader may modify its keys
				return map[string]string{"found": "row"}, &nearcache.KeyError{Key: "failed", Err: broken}
			})
		})
		time.Sleep(time.Millisecond)
		second := callFor("")
		check(second.load)
		second.wantQueries(t)
		first.Wait()
	})
}

// The second call meets a load of the first call in each way that makes a reader load another reader's key.
func TestGetManyFuncLoadsOnlyItsOwnKeysBesideAnotherCall(t *testing.T) {
	long := Numbered("k", 3*500) // its last keys wait in the queue, because RequestScoped makes one query at a time
	for name, test := range map[string]struct {
		config        nearcache.Config[string]
		first, second []string
		timeout       time.Duration
		want          string
	}{
		"overlap": {first: []string{"a", "b"}, second: []string{"b", "c"}, timeout: time.Hour, want: "c"},
		"hedge":   {first: []string{"a", "b", "c"}, second: []string{"b", "c"}, timeout: time.Second, want: "b c"},
		"queued keys": {
			config: nearcache.Config[string]{RequestScoped: true},
			first:  long, second: long[1498:], timeout: time.Hour, want: strings.Join(long[1498:], " "),
		},
	} {
		onEachFuncCache(t, name, func(t *testing.T, open openFuncCache) {
			cache := open.onNewNode(t, StartMemory(t), test.config)
			first, second := &batchCall{keys: test.first, queryTime: 3 * time.Second}, &batchCall{keys: test.second}
			var reading sync.WaitGroup
			reading.Go(func() { first.read(t.Context(), t, cache) })
			time.Sleep(10 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
			defer cancel()
			second.read(ctx, t, cache)
			reading.Wait()
			second.wantQueries(t, test.want)
		})
	}
}

// dueCache returns a cache in which the keys are due for a refresh. inL1 says whether L1 holds them too.
func dueCache(t *testing.T, open openFuncCache, config nearcache.Config[string], keys []string, inL1 bool) funcCache {
	config.TTL, config.StaleWhileRevalidate = 10*time.Second, time.Minute
	cache := open.onNewNode(t, StartMemory(t), config)
	(&batchCall{keys: keys}).read(t.Context(), t, cache)
	time.Sleep(time.Second)
	if inL1 {
		Check(t, cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{}))
	}
	time.Sleep(config.TTL)
	return cache
}

func TestGetManyFuncRefreshesOnlyItsOwnKeys(t *testing.T) {
	for name, config := range map[string]nearcache.Config[string]{
		"DetachedRefresh": {LoadPerCall: true, DetachedRefresh: true},
		"RequestScoped":   {LoadPerCall: true, RequestScoped: true},
		"LoadMany":        {LoadMany: rowsOf("configured"), DetachedRefresh: true},
	} {
		for tier, inL1 := range map[string]bool{"L1": true, "Redis": false} {
			onEachFuncCache(t, name+" from "+tier, func(t *testing.T, open openFuncCache) {
				cache := dueCache(t, open, config, strings.Fields("a b c d e"), inL1)
				first, second := callFor("a b c"), callFor("c d e")
				first.read(t.Context(), t, cache)
				second.read(t.Context(), t, cache)
				time.Sleep(time.Second)
				first.wantQueries(t, "a b c")
				second.wantQueries(t, "d e")
			})
		}
	}
}

// A detached refresh needs nothing of its reader's request. If its batch knew that request only by its address, a later
// request at the same address would join the batch.
func TestGetManyFuncRefreshesOnlyItsOwnKeysAfterGarbageCollections(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("k", 100)
		cache := dueCache(t, funcCaches["Cache"], nearcache.Config[string]{DetachedRefresh: true}, keys, true)
		var calls []*batchCall
		for i, key := range keys {
			if i%20 == 0 {
				runtime.GC()
			}
			calls = append(calls, callFor(key))
			calls[i].read(t.Context(), t, cache)
		}
		time.Sleep(time.Second)
		for i, call := range calls {
			call.wantQueries(t, keys[i])
		}
	})
}

func TestRequestScopedKeepsABatchLoaderInsideItsCall(t *testing.T) {
	const queryTime = 100 * time.Millisecond
	for name, timeout := range map[string]time.Duration{"that ends": time.Hour, "that times out": queryTime * 3 / 2} {
		onEachFuncCache(t, "in a call "+name, func(t *testing.T, open openFuncCache) {
			config := nearcache.Config[string]{LoadPerCall: true, RequestScoped: true}
			cache := open.onNewNode(t, StartMemory(t), config)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			var running, queries atomic.Int64
			var returned atomic.Bool
			load := func(ctx context.Context, keys []string) (map[string]string, error) {
				overlaps := running.Add(1) > 1
				defer running.Add(-1)
				queries.Add(1)
				time.Sleep(queryTime)
				if overlaps || returned.Load() {
					t.Errorf("a query overlaps another: %t; it outlasts its call: %t", overlaps, returned.Load())
				}
				return rowsOf("row")(ctx, keys)
			}
			_, _ = cache.GetManyFunc(ctx, Numbered("k", 3*500), load)
			returned.Store(true)
			time.Sleep(time.Second)
			if queries.Load() < 2 {
				t.Errorf("%d queries cannot show an overlap", queries.Load())
			}
		})
	}
}

func TestGetManyFuncKeepsNoLoaderAfterItsLoads(t *testing.T) {
	type request = [1024]byte
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			LoadPerCall: true, TTL: 500 * time.Millisecond, RefreshAhead: 0.5, DetachedRefresh: true,
			Shadow: nearcache.Shadow{SampleRate: 1},
		})
		keys := Numbered("k", 120)
		var requests []weak.Pointer[request]
		var reading sync.WaitGroup
		for i := range 100 { // each call overlaps earlier calls, in its keys and in time
			captured := new(request)
			requests = append(requests, weak.Make(captured))
			load := func(ctx context.Context, keys []string) (map[string]string, error) {
				defer runtime.KeepAlive(captured)
				time.Sleep(100 * time.Millisecond)
				return rowsOf("row")(ctx, keys)
			}
			reading.Go(func() {
				if _, err := cache.GetManyFunc(t.Context(), keys[i:i+20], load); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(30 * time.Millisecond)
		}
		runtime.GC()
		runtime.GC() // empties the pools
		for i, pointer := range requests[:80] {
			if pointer.Value() != nil {
				t.Errorf("the loader of call %d is reachable after call 99", i)
			}
		}
		reading.Wait()
	})
}

func TestGetManyFuncReadsTheChangesOfItsTransaction(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		cache, keys := open.onNewNode(t, StartMemory(t), nearcache.Config[string]{}), []string{"changed", "kept"}
		read := func(ctx context.Context, row string) string {
			return fmt.Sprint(cache.GetManyFunc(ctx, keys, rowsOf(row)))
		}
		before := read(t.Context(), "old")
		_, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			Check(t, cache.Invalidate(ctx, "changed"))
			if got, want := read(ctx, "new"), "map[changed:new kept:old] <nil>"; got != want {
				t.Errorf("the transaction reads %s, want %s", got, want)
			}
			if got := read(t.Context(), "other"); got != before {
				t.Errorf("another request reads %s, want %s", got, before)
			}
			return nil
		})
		Check(t, err)
	})
}

func TestGetManyFuncAnswersWhileRedisIsDown(t *testing.T) {
	onEachFuncCache(t, "", func(t *testing.T, open openFuncCache) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := open(t, client, nearcache.Config[string]{})
		server.Kill()
		time.Sleep(10 * time.Second)
		callFor("a b").read(t.Context(), t, cache)
		if !client.Health().Serving {
			t.Error("a node that answers its reads is not serving")
		}
	})
}

// This test is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestHitsWithALoaderAllocateNoMoreThanWithout(t *testing.T) {
	for _, kind := range []string{"Cache", "Tagged"} {
		t.Run(kind, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				ctx, keys, load := t.Context(), Numbered("k", 4), rowsOf("row")
				cache := funcCaches[kind].onNewNode(t, StartMemory(t), nearcache.Config[string]{LoadPerCall: true})
				for range 3 {
					(&batchCall{keys: keys}).read(ctx, t, cache)
					time.Sleep(time.Second)
				}
				with := testing.AllocsPerRun(100, func() { _, _ = cache.GetManyFunc(ctx, keys, load) })
				without := testing.AllocsPerRun(100, func() { _, _ = cache.GetMany(ctx, keys) })
				if with > without {
					t.Errorf("GetManyFunc allocates %v times, and GetMany %v times", with, without)
				}
			})
		})
	}
}
