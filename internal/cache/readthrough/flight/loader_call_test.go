package flight

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
)

// The release of claims needs the original call, so keep must not change it.
func TestKeepLeavesItsCallUnchanged(t *testing.T) {
	t.Parallel()
	const size = 4
	call := newLoaderCall(make([]*Flight, size))
	for i := range size {
		call.flights[i] = new(Flight)
		call.addAttempt(i, nil)
	}
	original := loaderCall{slices.Clone(call.flights), slices.Clone(call.attempts)}
	for stayers := range 1 << size {
		var want loaderCall
		calls := 0
		kept := call.keep(func(f *Flight, a *store.Attempt) bool {
			stays := stayers>>calls&1 != 0
			calls++
			if stays {
				want.flights, want.attempts = append(want.flights, f), append(want.attempts, a)
			}
			return stays
		})
		if calls != size || !slices.Equal(kept.flights, want.flights) || !slices.Equal(kept.attempts, want.attempts) {
			t.Errorf("%04b: %d calls have kept the wrong flights", stayers, calls)
		}
		if !slices.Equal(call.flights, original.flights) || !slices.Equal(call.attempts, original.attempts) {
			t.Fatalf("%04b: the original call has changed", stayers)
		}
	}
}
