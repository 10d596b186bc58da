package writeorder

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// With a loader, the check accepts a missing item. So it would pass if the looks were blind.
func TestLooksSeeEachWriteInEverySetup(t *testing.T) {
	const pause = 3 * time.Second
	steps := []step{{do: set}, {after: pause, do: touch}, {after: pause, do: remove}, {after: pause, do: update}}
	want := []state{{}, {"v0", false}, {"v0", true}, {}, {"v3", false}, {"v3", false}, {"last", false}}
	for _, setup := range Setups() {
		virtualtime.Test(t, func(t *testing.T) {
			w := Workload{Setup: setup, connections: 1, roundTrip: ms, callers: [][]step{steps}}
			w.faults.failoverAfter = pause / 2
			h := Run(w)
			testutil.Check(t, h.Stuck)
			got := lists.Map(h.items["0a"].looks, func(l look) state { return l.state })
			if !slices.Equal(got, want) {
				t.Errorf("%v: got %v, want %v", setup, got, want)
			}
		})
	}
}
