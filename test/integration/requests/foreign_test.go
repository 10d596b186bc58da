package requests_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// typedAndDerived runs a test with a function as a loader, and as a Compute.
func typedAndDerived(t *testing.T, test func(t *testing.T, open func(func(context.Context, string) (string, error)) getter)) {
	RunVirtual(t, "typed", func(t *testing.T) {
		test(t, func(load func(context.Context, string) (string, error)) getter {
			return newNode(t, StartMemory(t), nearcache.Config[string]{Load: load})
		})
	})
	RunVirtual(t, "derived", func(t *testing.T) {
		test(t, func(compute func(context.Context, string) (string, error)) getter {
			client := Open(t, OptionsFor(StartMemory(t)))
			cache, err := derived.New(client, derived.Config[string, string]{Name: "pages", Compute: compute})
			Check(t, err)
			return cache
		})
	})
}

// A dataloader queries with the context of the request that has made it.
type (
	dataloader    struct{ query func() error }
	dataloaderKey struct{}
)

func withDataloader(request context.Context) context.Context {
	query := func() error { return background.Pause(request, queryTime) }
	return context.WithValue(request, dataloaderKey{}, &dataloader{query})
}

func TestEndOfARequestFailsNoOtherReader(t *testing.T) {
	for name, leave := range map[string]func(context.Context) (context.Context, context.CancelFunc){
		"deadline": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, 2*patience)
		},
		"cancellation": func(ctx context.Context) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(ctx)
			time.AfterFunc(2*patience, cancel)
			return ctx, cancel
		},
	} {
		t.Run(name, func(t *testing.T) {
			typedAndDerived(t, func(t *testing.T, open func(func(context.Context, string) (string, error)) getter) {
				cache := open(func(ctx context.Context, key string) (string, error) {
					return key, ctx.Value(dataloaderKey{}).(*dataloader).query()
				})
				var readers sync.WaitGroup
				for range 5 {
					ctx, cancel := leave(t.Context())
					defer cancel()
					readers.Go(func() { _, _ = cache.Get(withDataloader(ctx), "k") })
					time.Sleep(time.Millisecond)
				}
				Check(t, errorOf(cache.Get(withDataloader(t.Context()), "k")))
				readers.Wait()
			})
		})
	}
}

// A singleflight passes on the cancellation of a caller that the cache does not know. A loader may also fail that way
// by itself.
func TestCancellationInsideALoaderIsRetriedTwice(t *testing.T) {
	for name, test := range map[string]struct {
		failure         error
		failures, calls int64
	}{
		"once":                {context.Canceled, 1, 2},
		"always":              {context.Canceled, 100, 3},
		"its own timeout too": {context.DeadlineExceeded, 100, 1},
	} {
		t.Run(name, func(t *testing.T) {
			typedAndDerived(t, func(t *testing.T, open func(func(context.Context, string) (string, error)) getter) {
				var calls atomic.Int64
				cache := open(func(_ context.Context, key string) (string, error) {
					if calls.Add(1) <= test.failures {
						return "", test.failure
					}
					return key, nil
				})
				_, err := cache.Get(t.Context(), "k")
				if fails := test.failures >= test.calls; errors.Is(err, test.failure) != fails || calls.Load() != test.calls {
					t.Errorf("got %v after %d calls, want %d", err, calls.Load(), test.calls)
				}
			})
		})
	}
}
