package write_test

import (
	"runtime"
	"strings"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The keys are so long that their copies outweigh all other allocations. They are missing, so Redis pushes nothing.
//
// This test is not parallel, because it counts the allocations of all goroutines.
func TestInvalidateBuildsEachRedisKeyOnce(t *testing.T) {
	const length = 100_000
	client := Open(t, OptionsFor(redistest.Start(t, redistest.Config{})))
	cache := StringCache(t, client, Always("value"))
	keys := Numbered(strings.Repeat("k", length), 100)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	Check(t, cache.Invalidate(t.Context(), keys...))
	runtime.ReadMemStats(&after)
	if copies := float64(after.TotalAlloc-before.TotalAlloc) / float64(length*len(keys)); copies > 1.5 {
		t.Errorf("%.2f copies of each key, want 1", copies)
	}
}
