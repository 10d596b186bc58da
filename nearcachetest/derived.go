package nearcachetest

import (
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// AssertInputs reads a derived value, and ends the test unless the value is then cached with exactly these inputs. The
// inputs are Redis keys in any order, as in derived.Explanation. A missing input reveals a read that does not use the
// context of Compute. An input that ends with "..." stands for one or more keys with that prefix, such as the keys of a
// Tagged cache.
//
// Nothing may write the inputs during the call. The derived value may be a not-found result.
func AssertInputs[K comparable, V any](t testing.TB, cache *derived.Cache[K, V], key K, inputs ...string) {
	t.Helper()
	// Fresh reads make the result independent of invalidations in transit. If the inputs are not cached yet, loading
	// them invalidates the first computation. So the second read computes again, and the third confirms the result.
	for range 3 {
		if _, err := cache.Get(t.Context(), key, nearcache.Fresh()); errs.Failure(err) != nil {
			t.Fatalf("nearcachetest: cache %q: read %v: %v", cache.Name(), key, err)
		}
	}
	want := slices.Compact(slices.Sorted(slices.Values(inputs)))
	e := cache.Explain(key)
	got := lists.Map(e.Inputs, func(input string) string {
		for _, pattern := range want {
			if prefix, ok := strings.CutSuffix(pattern, "..."); ok && strings.HasPrefix(input, prefix) && !slices.Contains(want, input) {
				return pattern
			}
		}
		return input
	})
	if slices.Sort(got); !e.Kept || !slices.Equal(slices.Compact(got), want) {
		t.Fatalf("nearcachetest: cache %q: want %v kept with the inputs %q, but it is %v", cache.Name(), key, want, e)
	}
}
