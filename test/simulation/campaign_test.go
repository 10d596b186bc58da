package simulation

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
)

const (
	// A search tolerates that a check of cost fails for one seed in costRate.
	costRate = 2000
	// minTolerated keeps a short search from failing by chance. It applies below 8,000 seeds.
	minTolerated = 3
	// maxLogged is how many seeds of each check the log names.
	maxLogged = 20
)

// A campaign runs seeds and counts what they show. Any violation fails it, unless it tolerates rare costs.
type campaign struct {
	toleratesCosts bool

	mu       sync.Mutex
	runs     int
	skipped  int               // seeds without the wanted options; they count for the rate, as in a search of all seeds
	expected map[string][]int  // the seeds that showed each expected failure
	tallies  map[string]*tally // by the name of the check
}

// A tally counts the runs that have failed one check.
type tally struct {
	runs    int
	seed    int     // the lowest
	finding finding // of that seed
}

func newCampaign() *campaign {
	return &campaign{expected: map[string][]int{}, tallies: map[string]*tally{}}
}

func (c *campaign) run(t *testing.T, seed int) (h *history) {
	s := scenarios.Example(seed)
	defer c.watch(seed, s, *runLimit, exitWith).Stop()
	// With GODEBUG=tracebacklabels=1, a dump of the stacks has the seed beside each goroutine.
	pprof.Do(t.Context(), pprof.Labels("seed", strconv.Itoa(seed)), func(context.Context) { h = run(t, s) })
	expected, unexpected := judge(s, h)
	if hasWorkload(seed) && *only == "" {
		unexpected = append(unexpected, c.judgeWorkload(t, seed)...)
	}
	c.note(t, seed, expected, unexpected)
	return h
}

// note counts the result of a seed, and logs the checks that it has failed.
func (c *campaign) note(t *testing.T, seed int, expected []string, findings []finding) {
	for _, v := range c.count(seed, expected, findings) {
		t.Logf("seed %d fails %q (%s)", seed, v.guarantee, v.class)
	}
}

// count adds the result of one run, whose findings are in the order of the checks. It returns the violations to log.
func (c *campaign) count(seed int, expected []string, findings []finding) (news []violation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.runs++
	for _, name := range expected {
		c.expected[name] = append(c.expected[name], seed)
	}
	sameCheck := func(a, b finding) bool { return a.violation.guarantee == b.violation.guarantee }
	for _, f := range slices.CompactFunc(findings, sameCheck) {
		counted := cmp.Or(c.tallies[f.violation.guarantee], &tally{seed: seed, finding: f})
		c.tallies[f.violation.guarantee] = counted
		counted.runs++
		if seed < counted.seed {
			counted.seed, counted.finding = seed, f
		}
		if counted.runs <= maxLogged {
			news = append(news, f.violation)
		}
	}
	return news
}

func (c *campaign) skip() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped++
}

// mustStop reports whether a strict campaign has its finding. A tolerant campaign goes on after any finding.
func (c *campaign) mustStop() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.toleratesCosts && len(c.tallies) > 0
}

// A verdict is the tally of a check, and whether that fails the campaign.
type verdict struct {
	tally
	oneIn int // the rate, in seeds
	fails bool
}

// verdicts returns the number of runs and the failed checks, the wrong answers first.
func (c *campaign) verdicts() (runs int, all []verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seeds := c.runs + c.skipped
	for _, class := range []class{wrongAnswer, cost} {
		tolerated := 0
		if class == cost && c.toleratesCosts {
			tolerated = max(minTolerated, seeds/costRate)
		}
		for _, name := range slices.Sorted(maps.Keys(c.tallies)) {
			if counted := *c.tallies[name]; counted.finding.violation.class == class {
				all = append(all, verdict{counted, seeds / counted.runs, counted.runs > tolerated})
			}
		}
	}
	return c.runs, all
}

// table has a row for each check that has failed so far.
func (c *campaign) table() string {
	runs, verdicts := c.verdicts()
	if len(verdicts) == 0 {
		return fmt.Sprintf("no check has failed in %d runs", runs)
	}
	var text strings.Builder
	fmt.Fprintf(&text, "failed checks in %d runs:\n", runs)
	columns := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "check\tclass\truns\trate\tverdict\tits first seed")
	for _, v := range verdicts {
		result := "tolerated"
		if v.fails {
			result = "FAILS"
		}
		broken := v.finding.violation
		fmt.Fprintf(columns, "%s\t%s\t%d\t1 in %d\t%s\tmake simulate SEED=%d\n",
			broken.guarantee, broken.class, v.runs, v.oneIn, result, v.seed)
	}
	_ = columns.Flush() // a strings.Builder never fails
	return strings.TrimSuffix(text.String(), "\n")
}

// report logs one scenario for each failed check, and then the table. No seed may still run.
func (c *campaign) report(t *testing.T) {
	_, verdicts := c.verdicts()
	for _, v := range verdicts {
		if v.fails {
			t.Errorf("seed %d (%s): %v", v.seed, v.finding.violation.class, v.finding.violation)
		}
		switch {
		case v.finding.history == nil: // the violation of a workload has its own trace
		case *shrinks:
			t.Logf("seed %d, shrunk: %v", v.seed, c.shrink(t, v.seed, v.finding))
		default:
			t.Logf("seed %d, not shrunk: %v", v.seed, v.finding)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.expected)) {
		seeds := c.expected[name]
		t.Logf("expected failure in %d runs, first with seed %d: %s", len(seeds), slices.Min(seeds), name)
	}
	t.Log(c.table())
}
