package overload_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Compare only the allocations, which include those of the in-memory Redis. That server takes most of the time.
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
