package simulation

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A finding is a violation that no expected failure covers.
type finding struct {
	scenario  scenario
	history   *history
	violation violation
}

func (f finding) String() string {
	return fmt.Sprintf("%v\n\n%v\n\n%s", f.violation, f.scenario, f.history.trace())
}

// shrink lets rapid minimize the scenario of a seed, as long as it violates the same guarantee. It uses the flags of rapid, so calls must not overlap.
func (c *campaign) shrink(t *testing.T, seed int, found finding) finding {
	for name, value := range map[string]string{"rapid.seed": strconv.Itoa(seed), "rapid.checks": "5", "rapid.nofailfile": "true"} {
		testutil.Check(t, flag.Set(name, value))
	}
	// rapid expects the same verdict for the same scenario, which the order of goroutines may deny.
	verdicts := map[string]bool{found.scenario.String(): true}
	rapid.Check(silent{t}, func(rt *rapid.T) {
		s := scenarios.Draw(rt, "scenario")
		text := s.String()
		if _, known := verdicts[text]; !known {
			defer c.watch(seed, s, *runLimit, exitWith).Stop()
			_, unexpected := judge(s, run(t, s))
			i := slices.IndexFunc(unexpected, func(f finding) bool { return f.violation.guarantee == found.violation.guarantee })
			if verdicts[text] = i >= 0; i >= 0 {
				found = unexpected[i]
			}
		}
		if verdicts[text] {
			rt.Fatal("violated")
		}
	})
	return found
}

// silent discards the report of rapid, which lists every draw.
type silent struct{ *testing.T }

func (silent) Log(...any)            {}
func (silent) Logf(string, ...any)   {}
func (silent) Errorf(string, ...any) {}
func (silent) Failed() bool          { return false }
