package overload_test

import (
	"context"
	"flag"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var dueKeys = flag.Int("due-keys", 3000, "the keys of TestHangingSourceParksNoGoroutines")

// A requestBody is what a context value keeps alive.
type requestBody [4 << 10]byte

type bodyKey struct{}

// With -v and -due-keys 65000, this test measures the memory of a full backlog.
func TestHangingSourceParksNoGoroutines(t *testing.T) {
	const maxGoroutines, maxRequests = 100, 2048
	type config = nearcache.Config[string]
	for name, c := range map[string]config{
		"StaleWhileRevalidate": {TTL: time.Minute, StaleWhileRevalidate: time.Hour},
		"GetFunc":              {TTL: time.Minute, StaleWhileRevalidate: time.Hour},
		"RefreshAhead":         {TTL: 10 * time.Minute, RefreshAhead: 0.9},
		"RefreshInvalidated":   {TTL: time.Hour, RefreshInvalidated: 10_000},
		"Shadow":               {TTL: time.Hour, Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1000}},
	} {
		t.Run(name, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				var source hangingSource
				c.Codec, c.Load, c.DetachedRefresh = nearcache.String(), source.load, true
				client, keys := Open(t, OptionsFor(StartMemory(t))), Numbered("", *dueKeys)
				cache := NewCache(t, client, c)
				Check(t, cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{}))
				time.Sleep(2 * time.Minute)
				source.until.Store(new(t.Context()))
				goroutinesBefore, bytesBefore := runtime.NumGoroutine(), liveBytes()

				usesGetFunc := name == "GetFunc"
				var bodies []weak.Pointer[requestBody]
				for _, key := range keys {
					body := new(requestBody)
					bodies = append(bodies, weak.Make(body))
					ctx := context.WithValue(t.Context(), bodyKey{}, body)
					var err error
					if usesGetFunc {
						_, err = cache.GetFunc(ctx, key, func(ctx context.Context, key string) (string, error) {
							runtime.KeepAlive(body)
							return source.load(ctx, key)
						})
					} else {
						_, err = cache.Get(ctx, key)
					}
					Check(t, err)
				}
				if c.RefreshInvalidated > 0 {
					makeHot(t, cache, keys)
					Check(t, cache.DeleteMany(t.Context(), keys))
				}
				time.Sleep(time.Second)

				goroutines, bytes := runtime.NumGoroutine()-goroutinesBefore, liveBytes()-bytesBefore
				requests := len(lists.Filter(bodies, func(p weak.Pointer[requestBody]) bool { return p.Value() != nil }))
				t.Logf("%d loads hang; the node keeps %d goroutines, %d requests and %d MiB more",
					source.hung.Load(), goroutines, requests, bytes>>20)
				if !usesGetFunc && requests > 0 {
					t.Error("a detached refresh keeps context values")
				}
				if source.hung.Load() == 0 || goroutines > maxGoroutines || requests > maxRequests {
					t.Errorf("want a hanging load, and at most %d goroutines and %d requests", maxGoroutines, maxRequests)
				}
			})
		})
	}
}

// A job reads more due keys than the limit of waiting readers, in a loop of Get, from a slow and healthy source.
func TestLoopOverDueKeysIsLimitedOnlyByClosures(t *testing.T) {
	for name, usesGetFunc := range map[string]bool{"Get": false, "GetFunc": true} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs Logs
			db, options := &source{took: 5 * ms}, OptionsFor(StartMemory(t))
			options.Logger = logs.Logger()
			client, keys := Open(t, options), Numbered("", 2500)
			cache := NewCache(t, client, nearcache.Config[string]{
				Load: db.load, TTL: time.Minute, StaleWhileRevalidate: time.Hour, DetachedRefresh: true,
			})
			Check(t, cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{}))
			time.Sleep(2 * time.Minute)
			for _, key := range keys {
				if ctx := context.WithValue(t.Context(), bodyKey{}, key); usesGetFunc {
					Check(t, errorOf(cache.GetFunc(ctx, key, db.load)))
				} else {
					Check(t, errorOf(cache.Get(ctx, key)))
				}
			}
			time.Sleep(10 * time.Second)

			stats := StatsOf(client)
			warnings := strings.Count(logs.String(), "use Get in place of GetFunc")
			refreshedAll := stats.Refreshes == uint64(len(keys)) && warnings == 0
			refusedSome := stats.RefreshesRefused > 1 && warnings == 1
			if refreshedAll == usesGetFunc || refusedSome != usesGetFunc {
				t.Errorf("%d refreshes, %d refusals and %d warnings", stats.Refreshes, stats.RefreshesRefused, warnings)
			}
		})
	}
}

// A hangingSource answers at once until it gets a context. Loads then wait for that context's end, except those of
// keys that begin with "healthy".
type hangingSource struct {
	until atomic.Pointer[context.Context]
	hung  atomic.Int64
}

func (s *hangingSource) load(_ context.Context, key string) (string, error) {
	if until := s.until.Load(); until != nil && !strings.HasPrefix(key, "healthy") {
		s.hung.Add(1)
		<-(*until).Done()
	}
	return key, nil
}

// makeHot reads keys so often that RefreshInvalidated samples most of them.
func makeHot(t *testing.T, cache *nearcache.Cache[string], keys []string) {
	for range 64 {
		time.Sleep(time.Microsecond)
		_, err := cache.GetMany(t.Context(), keys)
		Check(t, err)
	}
}

func liveBytes() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

func TestHangingRefreshesLeaveSlotsToReaders(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var source hangingSource
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{
			TTL: time.Minute, DetachedRefresh: true, StaleWhileRevalidate: time.Hour, MaxConcurrentLoads: 8, Load: source.load,
		})
		keys := Numbered("", 20)
		Check(t, cache.Warm(t.Context(), slices.Values(keys), nearcache.BulkOptions{}))
		time.Sleep(2 * time.Minute)
		source.until.Store(new(t.Context()))
		for _, key := range keys {
			Want(t, cache, key, key)
		}
		time.Sleep(time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := cache.Get(ctx, "healthy"); err != nil || source.hung.Load() != 6 {
			t.Errorf("beside %d hanging refreshes, a read returned %v; want 6 and no error", source.hung.Load(), err)
		}
	})
}
