package miss

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

func TestSchedule(t *testing.T) {
	t.Parallel()
	const began, ms = localcache.Instant(time.Hour), time.Millisecond
	after := func(d time.Duration) localcache.Instant {
		if d == 0 {
			return 0
		}
		return began.Add(d)
	}
	for name, test := range map[string]struct {
		timeout, soft               time.Duration
		fallsBack, loads, hasReader bool
		check, fallBack, hedge      time.Duration
		first                       time.Duration
	}{
		"no reader":                     {loads: true},
		"no reader, fail-safe":          {loads: true, fallsBack: true},
		"no deadline":                   {loads: true, hasReader: true, hedge: 1000 * ms, first: 1000 * ms},
		"no deadline, no loader":        {hasReader: true},
		"a long deadline":               {timeout: 9000 * ms, loads: true, hasReader: true, hedge: 1000 * ms, first: 1000 * ms},
		"a short deadline":              {timeout: 1000 * ms, loads: true, hasReader: true, hedge: 500 * ms, first: 500 * ms},
		"no loader":                     {timeout: 1000 * ms},
		"deadline":                      {timeout: 1000 * ms, loads: true, hedge: 500 * ms, first: 500 * ms},
		"SoftTimeout without fail-safe": {soft: 100 * ms, loads: true},
		"SoftTimeout":                   {soft: 100 * ms, fallsBack: true, check: 50 * ms, fallBack: 100 * ms, first: 50 * ms},
		"fail-safe": {
			timeout: 1000 * ms, fallsBack: true, loads: true, check: 490 * ms, fallBack: 980 * ms, hedge: 500 * ms, first: 490 * ms,
		},
		"fail-safe, short deadline": {
			timeout: 100 * ms, fallsBack: true, loads: true, check: 45 * ms, fallBack: 90 * ms, hedge: 50 * ms, first: 45 * ms,
		},
		"SoftTimeout before the deadline": {
			timeout: 1000 * ms, soft: 100 * ms, fallsBack: true, loads: true,
			check: 50 * ms, fallBack: 100 * ms, hedge: 500 * ms, first: 50 * ms,
		},
		"SoftTimeout after the deadline": {
			timeout: 100 * ms, soft: 1000 * ms, fallsBack: true, check: 45 * ms, fallBack: 90 * ms, first: 45 * ms,
		},
	} {
		b := ScheduleOf(ScheduleInput{
			Began: began, Deadline: after(test.timeout), SoftTimeout: test.soft, FallsBack: test.fallsBack, MayHedge: test.loads,
			HasReader: test.hasReader,
		})
		got := [...]localcache.Instant{b.Check, b.FallBack, b.Hedge, b.Due()}
		want := [...]localcache.Instant{after(test.check), after(test.fallBack), after(test.hedge), after(test.first)}
		if got != want {
			t.Errorf("%s: check, fallBack, second and the first instant are %v, want %v", name, got, want)
		}
	}
}
