package simulation

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// findingsOf returns two violations of one check, which count as one failed run.
func findingsOf(name string, class class) []finding {
	return slices.Repeat([]finding{{violation: violation{guarantee: name, class: class}}}, 2)
}

func TestOnlyASearchToleratesRareCosts(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		searches       bool
		class          class
		failures, runs int
		fails          bool
	}{
		"one wrong answer":               {true, wrongAnswer, 1, 100_000, true},
		"a cost at the rate":             {true, cost, 50, 100_000, false},
		"a cost above the rate":          {true, cost, 51, 100_000, true},
		"a few costs in a short search":  {true, cost, 3, 500, false},
		"more costs in a short search":   {true, cost, 4, 500, true},
		"one cost in a strict campaign":  {false, cost, 1, 100_000, true},
		"a wrong answer in a strict one": {false, wrongAnswer, 1, 100_000, true},
	} {
		c := newCampaign()
		c.toleratesCosts = test.searches
		for seed := range test.runs {
			var findings []finding
			if seed < test.failures {
				findings = findingsOf("a check", test.class)
			}
			c.count(seed, nil, findings)
		}
		if _, verdicts := c.verdicts(); len(verdicts) != 1 || verdicts[0].fails != test.fails {
			t.Errorf("%s: want fails %t, got %s", name, test.fails, c.table())
		}
		if c.mustStop() == test.searches {
			t.Errorf("%s: mustStop is %t", name, c.mustStop())
		}
	}
}

func TestSkippedSeedsCountForTheRate(t *testing.T) {
	t.Parallel()
	for skipped, fails := range map[int]bool{9_994: true, 9_995: false} {
		c := newCampaign()
		c.toleratesCosts = true
		for seed := range 5 {
			c.count(seed, nil, findingsOf("a check", cost))
		}
		for range skipped {
			c.skip()
		}
		if _, verdicts := c.verdicts(); verdicts[0].fails != fails {
			t.Errorf("beside %d skipped seeds: want fails %t, got %s", skipped, fails, c.table())
		}
	}
}

func TestTheTableHasEachCheckWithItsFirstSeed(t *testing.T) {
	t.Parallel()
	c := newCampaign()
	c.toleratesCosts = true
	c.count(12, nil, findingsOf("a backlog is shed", cost))
	c.count(11, nil, slices.Concat(findingsOf("values expire", wrongAnswer), findingsOf("a backlog is shed", cost)))
	c.count(13, nil, findingsOf("one load per key", cost))
	c.count(14, []string{"a known fault"}, nil)
	want := `failed checks in 4 runs:
check              class         runs  rate    verdict    its first seed
values expire      wrong answer  1     1 in 4  FAILS      make simulate SEED=11
a backlog is shed  cost          2     1 in 2  tolerated  make simulate SEED=11
one load per key   cost          1     1 in 4  tolerated  make simulate SEED=13`
	if got := c.table(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTheReadmeListsEachCheckInItsClass(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("README.md")
	testutil.Check(t, err)
	rows := regexp.MustCompile(`(?m)^\| (wrong answer|cost) \|[^|]*\| (.*) \|$`).FindAllStringSubmatch(string(readme), -1)
	listed := map[string]class{}
	for _, row := range rows {
		for name := range strings.SplitSeq(row[2], "; ") {
			listed[name] = class(row[1])
		}
	}
	for _, g := range slices.Concat(guarantees, []guarantee{writeOrder}) {
		if g.class == "" || listed[g.name] != g.class {
			t.Errorf("the check %q has the class %q, and README.md lists it under %q", g.name, g.class, listed[g.name])
		}
		delete(listed, g.name)
	}
	for name := range listed {
		t.Errorf("README.md lists %q, which is no check", name)
	}
}
