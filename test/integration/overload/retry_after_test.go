package overload_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// withLastGood returns a cache with RetryAfter whose item "k" has expired.
func withLastGood(t *testing.T, config nearcache.Config[string]) *nearcache.Cache[string] {
	config.TTL, config.FailSafe = time.Second, nearcache.FailSafe{MaxAge: time.Hour, RetryAfter: 30 * time.Second}
	cache := newNode(t, StartMemory(t), config)
	Check(t, errorOf(cache.GetFunc(t.Context(), "k", new(source).load)))
	time.Sleep(2 * time.Second)
	return cache
}

// The source hangs, and the loader's own timeout ends each query.
func TestRetryAfterFollowsTheLoadersOwnTimeout(t *testing.T) {
	const ownTimeout = 2 * time.Second
	for name, test := range map[string]struct {
		deadline, pace time.Duration
		scoped         bool
	}{
		"a shorter deadline":            {deadline: time.Second, pace: 100 * ms},
		"the same deadline":             {deadline: ownTimeout, pace: 100 * ms},
		"the same deadline, one reader": {deadline: ownTimeout, pace: 3 * time.Second},
		"RequestScoped":                 {deadline: 5 * time.Second, pace: 6 * time.Second, scoped: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			db := &source{took: time.Hour}
			cache := withLastGood(t, nearcache.Config[string]{
				RequestScoped: test.scoped,
				Load: func(ctx context.Context, key string) (string, error) {
					ctx, cancel := context.WithTimeout(ctx, ownTimeout)
					defer cancel()
					return db.load(ctx, key)
				},
			})
			var readers sync.WaitGroup
			for range time.Minute / test.pace {
				readers.Go(func() { Check(t, errorOf(cache.Get(within(t, test.deadline), "k"))) })
				time.Sleep(test.pace)
			}
			readers.Wait()
			if n := db.queries.Load(); n != 3 {
				t.Errorf("%d loads in a minute, want two before the first pause and one after it", n)
			}
		})
	}
}

// readOnRequest reads with a loader that queries on its request's context, as a dataloader does.
func readOnRequest(
	request context.Context, cache *nearcache.Cache[string], took time.Duration, options ...nearcache.ReadOption,
) (string, error) {
	load := func(context.Context, string) (string, error) { return "new", background.Pause(request, took) }
	return cache.GetFunc(request, "k", load, options...)
}

// Repeated timeouts of a dataloader's clients look like the loader's own, so they start RetryAfter.
func TestOnlyRepeatedImpatientClientsStartAPause(t *testing.T) {
	const took, patience = 100 * ms, 20 * ms
	for name, test := range map[string]struct {
		want     string
		requests int
		options  []nearcache.ReadOption
	}{
		"one request":                       {requests: 1, want: "new"},
		"five requests":                     {requests: 5, want: "k"},
		"five requests, and a fresh reader": {requests: 5, want: "new", options: []nearcache.ReadOption{nearcache.Fresh()}},
	} {
		for timing, pause := range map[string]time.Duration{"a later reader": 2 * patience, "a waiting reader": patience / 2} {
			RunVirtual(t, name+"/"+timing, func(t *testing.T) {
				cache := withLastGood(t, nearcache.Config[string]{})
				for range test.requests {
					time.Sleep(2 * patience)
					begin(t, func() { _, _ = readOnRequest(within(t, patience), cache, took) })
				}
				time.Sleep(pause - 10*ms)
				if got, err := readOnRequest(t.Context(), cache, took, test.options...); got != test.want || err != nil {
					t.Errorf("got %q, %v", got, err)
				}
			})
		}
	}
}

func TestSuccessBetweenTwoTimeoutsPreventsThePause(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := withLastGood(t, nearcache.Config[string]{})
		for range 3 {
			_, _ = readOnRequest(within(t, 20*ms), cache, time.Second)
			time.Sleep(10 * ms)
			db := &source{took: ms}
			Check(t, errorOf(cache.GetFunc(t.Context(), "k", db.load)))
			if db.queries.Load() != 1 {
				t.Fatal("the loader was not called")
			}
			time.Sleep(2 * time.Second)
		}
	})
}
