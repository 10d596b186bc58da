package simulation

import (
	"slices"
	"testing"
)

// An expectedFailure is a known fault of the library. Its signature must be narrow, so that it hides no other fault. Its scenario must show the fault
// in every order of goroutines. When the fault is fixed, move the scenario to regressions and delete the rest.
type expectedFailure struct {
	name       string
	guarantees []string
	signature  func(*history, violation) bool
	scenario   scenario
}

var expectedFailures = []expectedFailure{{
	name:       "without Redis, a hedged load with another value evicts the result of the first",
	guarantees: []string{"one load per key"},
	signature: func(h *history, _ violation) bool {
		unexplained := func(p repetition) bool { return !p.overlaps() && !h.hasExtraLoad(p) }
		return !h.redis && !slices.ContainsFunc(h.needlessLoads(), unexplained)
	},
	scenario: scenario{options: []string{"bus only", "transaction"}, steps: []step{
		{do: get}, {after: 10 * ms, do: get, inTransaction: true}, {after: 200 * ms, do: get},
	}},
}}

// hasExtraLoad reports whether the node of a repetition has finished a hedged load between its two loads.
func (h *history) hasExtraLoad(p repetition) bool {
	return slices.ContainsFunc(h.items[p.item].loads, func(l *load) bool {
		between := p.first.wanted() <= l.ended.at && l.ended.at <= p.second.began.at
		return between && l.node == p.first.node && l.outcome == succeeded && h.mayBeExtra(l, p.item)
	})
}

// judge checks a history. It returns the names of the expected failures that occurred, and the violations that none of them covers.
func judge(s scenario, h *history) (expected []string, unexpected []finding) {
	for _, v := range check(h) {
		covered := false
		for _, e := range expectedFailures {
			if slices.Contains(e.guarantees, v.guarantee) && e.signature(h, v) {
				expected, covered = append(expected, e.name), true
			}
		}
		if !covered {
			unexpected = append(unexpected, finding{s, h, v})
		}
	}
	slices.Sort(expected)
	return slices.Compact(expected), unexpected
}

func TestExpectedFailuresStillFail(t *testing.T) {
	t.Parallel()
	for _, e := range expectedFailures {
		t.Run(e.name, func(t *testing.T) {
			h := run(t, e.scenario)
			expected, unexpected := judge(e.scenario, h)
			if len(unexpected) > 0 {
				t.Error(unexpected[0])
			}
			if !slices.Contains(expected, e.name) {
				t.Errorf("this failure no longer occurs: move its scenario to regressions, and delete the rest\n%s", h.trace())
			}
		})
	}
}
