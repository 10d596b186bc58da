package simulation

import (
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/lists"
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
	name:       "a Tagged starts no load while Redis holds up the generations",
	guarantees: []string{"a loaded value is not withheld"},
	signature: func(h *history, v violation) bool {
		return h.tagged && h.waitedOnlyForRedis(v.read) && !h.knowsGenerations(v.read)
	},
	scenario: scenario{options: []string{"Tagged"}, steps: []step{
		{do: freezeData, lasts: 700 * ms}, {after: ms, do: get, deadline: 400 * ms},
	}},
}, {
	name:       "without Redis, a second load evicts the result of the first",
	guarantees: []string{"one load per key"},
	signature: func(h *history, _ violation) bool {
		unexplained := func(p repetition) bool { return !p.overlaps() && !h.hasExtraLoad(p) }
		return !h.redis && !slices.ContainsFunc(h.needlessLoads(), unexplained)
	},
	scenario: scenario{options: []string{"bus only", "transaction"}, steps: []step{
		{do: get}, {after: 10 * ms, do: get, inTransaction: true}, {after: 200 * ms, do: get},
	}},
}, {
	name:       "before the first load has returned, a reader in a transaction waits for its second load",
	guarantees: []string{"an extra attempt only adds a chance"},
	signature: func(h *history, v violation) bool {
		first := h.firstSuccess(v.read)
		return v.read.inTransaction && first != nil && first.caller != v.call && !h.hadLoaded(v.call)
	},
	scenario: scenario{options: []string{"LoadMany", "LoadTimeout 2s"}, steps: []step{
		{do: crawlSource, lasts: 1500 * ms},
		{do: getMany, keys: hotKeys},
		{after: 10 * ms, do: get, deadline: 1200 * ms, inTransaction: true},
	}},
}}

// hadLoaded reports whether a load of a read's cache and node had certainly been of use by half of the read's time.
func (h *history) hadLoaded(c *call) bool {
	return !h.affected(c.node, 0, c.ended.at, reopenCache) && slices.ContainsFunc(h.loads, func(l *load) bool {
		return l.node == c.node && l.cache == c.cache && l.outcome == succeeded && l.ended.at < c.halfTime()
	})
}

// hasExtraLoad reports whether the node of a repetition has finished a second load between its two loads.
func (h *history) hasExtraLoad(p repetition) bool {
	return slices.ContainsFunc(h.items[p.item].loads, func(l *load) bool {
		between := p.first.wanted() <= l.ended.at && l.ended.at <= p.second.began.at
		return between && l.node == p.first.node && l.outcome == succeeded && h.mayBeExtra(l, p.item)
	})
}

// knowsGenerations reports whether L1 certainly holds the generations of a read's item. The first read creates them,
// and the second one keeps them.
func (h *history) knowsGenerations(r *read) bool {
	earlier := lists.Filter(h.items[r.item].reads, func(other *read) bool {
		recent := other.began.at > r.began.at-h.config.LocalTTL && other.ended.before(r.began)
		return other.node == r.node && other.ordinary() && other.err == nil && recent
	})
	if len(earlier) < 2 || h.degraded() {
		return false
	}
	first, last := earlier[0], earlier[len(earlier)-1]
	confirmed := r.began.at < h.youngStall(r).began.at+h.options.MaxStaleness/4
	return first.ended.at+h.margin() < last.began.at && h.calm(first.began.at, last.ended.at+h.margin()) && confirmed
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
