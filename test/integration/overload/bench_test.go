package overload_test

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Compare only the allocations, which include those of the in-memory Redis. Most of the time is spent waiting for it.
func BenchmarkLoadBelowTheLimit(b *testing.B) {
	cache := NewCache(b, Open(b, OptionsFor(StartMemory(b))), nearcache.Config[string]{
		Load:               func(_ context.Context, key string) (string, error) { return key, nil },
		MaxConcurrentLoads: slots,
	})
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		Check(b, errorOf(cache.Get(b.Context(), strconv.Itoa(i))))
	}
}

// BenchmarkQueuedRead measures a whole read that gets its turn by lot, among looping readers.
func BenchmarkQueuedRead(b *testing.B) {
	for _, waiting := range []int{1000, 100_000} {
		b.Run(strconv.Itoa(waiting), func(b *testing.B) {
			finish := make(chan struct{})
			pages, err := derived.New(Open(b, OptionsFor(StartMemory(b))), derived.Config[string, string]{
				Name: "pages", MaxConcurrentComputations: 1, Timeout: time.Hour,
				Compute: func(_ context.Context, key string) (string, error) {
					<-finish
					return key, nil
				},
			})
			Check(b, err)
			var keys atomic.Int64
			var readers sync.WaitGroup
			b.Cleanup(func() {
				close(finish)
				readers.Wait()
			})
			for range waiting {
				readers.Go(func() {
					for b.Context().Err() == nil {
						_, _ = pages.Get(b.Context(), strconv.FormatInt(keys.Add(1), 10))
					}
				})
			}
			for keys.Load() < int64(waiting) {
				runtime.Gosched()
			}
			hurried, cancel := context.WithTimeout(b.Context(), time.Second)
			defer cancel()
			_, _ = pages.Get(hurried, "lost") // starts the draw
			for b.Loop() {
				finish <- struct{}{}
			}
		})
	}
}
