package leaks

import (
	"cmp"
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var (
	every = flag.Int("every", 0, "run every nth pair, in addition to those that have leaked")
	gap   = flag.Duration("gap", 0, "the time between two calls, in place of each pair's own")
)

func TestMain(m *testing.M) {
	logging.Disable()
	Main(m)
}

// regressions are the pairs that have leaked. Each has a gap at which its chain of pointers does not break.
var regressions = map[string]pace{
	// The queue of a batch without LoadMany kept the earlier reads alive whose loads it had joined.
	"Load_feed/healthy": {},
	"absent/redis_down": {gap: 30 * time.Millisecond},

	// A load kept the load alive that it had waited for.
	"nested_GetMany/redis_down": {gap: 20 * time.Millisecond},
	"bus_Fresh/healthy":         {gap: 20 * time.Millisecond},

	// A hedged load kept the delayed flights of its batch alive, and those kept earlier hedged loads alive.
	"hasty_feed/redis_slow":    {gap: 25 * time.Millisecond},
	"hasty_GetMany/redis_slow": {gap: 15 * time.Millisecond},

	// Flights whose callers had left waited for one load after the other.
	"RequestScoped/db_hangs": {period: 18 * time.Second},

	// In a lasting overload of overlapping batches, loads without readers waited for a draw that seldom reached them.
	"overload/healthy": {gap: 10 * time.Millisecond},
	"overload/db_slow": {gap: 20 * time.Millisecond},
}

// slowToSettle are the pairs whose waiting loads pile up for longer than defaultPeriod. Their number then stays level.
var slowToSettle = map[string]pace{
	"nested_refresh/db_hangs":       {period: 18 * time.Second},
	"tags/db_hangs":                 {period: 18 * time.Second},
	"PerCall_tags/db_hangs":         {period: 18 * time.Second},
	"PerCall_tags/db_slow":          {period: 18 * time.Second},
	"Store/redis_hangs":             {period: 18 * time.Second},
	"NoMarkers/db_hangs":            {period: 18 * time.Second},
	"MaxConcurrentLoads/db_hangs":   {period: 60 * time.Second},
	"MaxConcurrentLoads/redis_slow": {period: 24 * time.Second},
	"Load_limit/redis_slow":         {period: 30 * time.Second},
}

// selectPairs returns the regressions and every nth pair, or only the regressions if n is 0. The count begins one
// further for each workload, so that the workloads meet different conditions.
func selectPairs(n int) (selected []pair) {
	for count, w := range slices.Concat(readWorkloads, writeWorkloads, dropInWorkloads, busWorkloads, perCallWorkloads) {
		for _, c := range conditions {
			if w.uses&c.affects == 0 {
				continue
			}
			p := pair{workload: w, condition: c}
			regression, hasLeaked := regressions[p.name()]
			p.pace = cmp.Or(regression, slowToSettle[p.name()])
			if hasLeaked || n > 0 && count%n == 0 {
				selected = append(selected, p)
			}
			count++
		}
	}
	return selected
}

func TestMemoryStaysLevel(t *testing.T) {
	for _, p := range selectPairs(*every) {
		p.gap = cmp.Or(*gap, p.gap)
		t.Run(p.name(), func(t *testing.T) { Check(t, p.check(t)) })
	}
}

// Otherwise a renamed workload would drop out of the gate unnoticed.
func TestListedPairsExist(t *testing.T) {
	all := selectPairs(1)
	for _, list := range []map[string]pace{regressions, slowToSettle} {
		for name := range list {
			if !slices.ContainsFunc(all, func(p pair) bool { return p.name() == name }) {
				t.Errorf("there is no pair %s", name)
			}
		}
	}
}
