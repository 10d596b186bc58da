package overload_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const maxStuck = 1000

// readAll reads some keys at once, and returns their errors.
func readAll(t *testing.T, cache getter, keys []string) []error {
	errs := make([]error, len(keys))
	var reading sync.WaitGroup
	for i, key := range keys {
		reading.Go(func() { _, errs[i] = cache.Get(t.Context(), key) })
	}
	reading.Wait()
	return errs
}

func TestStuckCallsAreLimitedUntilTheyReturn(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			var calls atomic.Int64
			cache, log := direct(t, kind, func(_ context.Context, key string) (string, error) {
				calls.Add(1)
				if strings.HasPrefix(key, "hangs") {
					time.Sleep(time.Minute)
				}
				return key, nil
			})
			Mentions(t, errors.Join(readAll(t, cache, Numbered("hangs", maxStuck-1))...), "abandoned")
			if lines := strings.Count(log.String(), "was abandoned"); lines != 1 {
				t.Errorf("the log has %d lines about abandoned calls, want 1", lines)
			}
			Check(t, errorOf(cache.Get(t.Context(), "below the limit")))
			Mentions(t, errorOf(cache.Get(t.Context(), "hangs too")), "abandoned")

			before := calls.Load()
			Mentions(t, errorOf(cache.Get(t.Context(), "healthy")), "1000 calls", "make it obey its context")
			if calls.Load() != before {
				t.Error("a call has started beyond the limit")
			}
			time.Sleep(time.Minute)
			Check(t, errorOf(cache.Get(t.Context(), "healthy")))
		})
	}
}

// The calls ignore their contexts, but return in time. Or they obey, and run into their timeouts.
func TestSlowCallsAreNotStuck(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			cache, log := direct(t, kind, func(ctx context.Context, key string) (string, error) {
				if strings.HasPrefix(key, "obeys") {
					return "", hangs(ctx)
				}
				time.Sleep(nearcache.DefaultLoadTimeout - time.Second)
				return key, nil
			})
			Mentions(t, errors.Join(readAll(t, cache, Numbered("obeys", maxStuck+1))...), "ran into")
			Check(t, errors.Join(readAll(t, cache, Numbered("slow", maxStuck+1))...))
			if strings.Contains(log.String(), "abandoned") {
				t.Errorf("the log reports an abandoned call:\n%s", log)
			}
		})
	}
}

// The computation is within its Timeout, so the log must not blame it.
func TestCloseAbandonsAComputationSilently(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache, log := direct(t, "derived", func(_ context.Context, key string) (string, error) {
			time.Sleep(3 * time.Second)
			return key, nil
		})
		failed := make(chan error)
		go func() { failed <- errorOf(cache.Get(t.Context(), "k")) }()
		time.Sleep(time.Second)
		Mentions(t, cache.(*derived.Cache[string, string]).Close(within(t, ms)), "cancelled")
		Mentions(t, <-failed, "abandoned")
		if strings.Contains(log.String(), "abandoned") {
			t.Errorf("the log reports an abandoned call:\n%s", log)
		}
		time.Sleep(3 * time.Second)
	})
}

func TestHealthReportsTheLimitOfStuckCalls(t *testing.T) {
	for _, kind := range kinds {
		RunVirtual(t, kind, func(t *testing.T) {
			client := Open(t, OptionsFor(StartMemory(t)))
			cache := onClient(t, client, kind, func(_ context.Context, key string) (string, error) {
				time.Sleep(time.Minute)
				return key, nil
			})
			wantReport := func(want bool) {
				t.Helper()
				if reason := client.Health().Reason; strings.Contains(reason, "are stuck") != want {
					t.Errorf("the reason is %q", reason)
				}
			}
			readAll(t, cache, Numbered("", maxStuck-1))
			wantReport(false)
			readAll(t, cache, []string{"last"})
			wantReport(true)
			time.Sleep(time.Minute)
			wantReport(false)
		})
	}
}
