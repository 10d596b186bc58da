package simulation

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

var (
	duration  = flag.Duration("duration", 0, "how long TestSimulate explores consecutive seeds")
	firstSeed = flag.Int("seed", 0, "the first seed of TestSimulate (default: a random one); without -duration, the only one")
	only      = flag.String("option", "", "with -duration, skip the seeds that have no option whose name begins with this; commas require several")
	shrinks   = flag.Bool("shrink", true, "shrink the scenario of a failure")
)

// A campaign runs seeds and counts what they show.
type campaign struct {
	mu       sync.Mutex
	runs     int
	expected map[string][]int // the seeds that showed each expected failure
	seed     int              // of the finding
	finding  *finding         // the first violation that is not expected
}

func (c *campaign) run(t *testing.T, seed int) (h *history) {
	s := scenarios.Example(seed)
	// With GODEBUG=tracebacklabels=1, a panic or a timeout prints the seed beside each goroutine.
	pprof.Do(t.Context(), pprof.Labels("seed", strconv.Itoa(seed)), func(context.Context) { h = run(t, s) })
	expected, unexpected := judge(s, h)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.runs++
	if c.expected == nil {
		c.expected = map[string][]int{}
	}
	for _, name := range expected {
		c.expected[name] = append(c.expected[name], seed)
	}
	if c.finding == nil && len(unexpected) > 0 {
		c.seed, c.finding = seed, &unexpected[0]
	}
	return h
}

func (c *campaign) failed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.finding != nil
}

// report ends the test if there is a finding.
func (c *campaign) report(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(c.expected)) {
		t.Logf("expected failure in %d runs, first with seed %d: %s", len(c.expected[name]), c.expected[name][0], name)
	}
	if c.finding != nil {
		t.Errorf("seed %d: %v\nTo run it again: make simulate SEED=%[1]d", c.seed, c.finding.violation)
		if !*shrinks {
			t.Fatal(c.finding)
		}
		t.Fatalf("shrunk: %v", shrink(t, c.seed, *c.finding))
	}
}

// TestDefaultSeeds runs the first seeds, and then seeds that add pairs of options, until every pair that Open and New accept has run.
func TestDefaultSeeds(t *testing.T) {
	t.Parallel()
	const plainSeeds = 30
	var c campaign
	coverage := newCoverage()
	try := func(seed int) bool {
		return len(c.run(t, seed).refusals) == 0
	}
	for seed := 1; seed <= plainSeeds; seed++ {
		if try(seed) {
			coverage.add(optionsOf(seed))
		}
	}
	coverage.extend(try)
	t.Logf("%d runs", c.runs)
	c.report(t)
	for _, pair := range coverage.missing() {
		if accepted(t, pair) {
			t.Errorf("no default seed has the options %q, although they are accepted: correct conflicts, or raise a weight", pair)
		}
	}
}

// TestSimulate is make simulate. Without flags it replays one fixed seed.
func TestSimulate(t *testing.T) {
	if *duration < 0 || *firstSeed < 0 {
		t.Fatal("the duration and the seed must not be negative, as in: make simulate DURATION=30s SEED=4711")
	}
	var c campaign
	if *duration == 0 {
		// The order of goroutines varies, so one run may not show the failure.
		repeats := map[bool]int{false: 1, true: 100}[*firstSeed != 0]
		for c.runs < repeats && !c.failed() {
			c.run(t, max(*firstSeed, 1))
		}
		t.Logf("seed %d: %d runs", max(*firstSeed, 1), c.runs)
		c.report(t)
		return
	}
	first, workers, began := *firstSeed, runtime.GOMAXPROCS(0), time.Now()
	if first == 0 {
		first = 1 + rand.IntN(1<<30)
	}
	t.Logf("seeds from %d", first)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a run allocates much and keeps nothing
	t.Run("workers", func(t *testing.T) {
		for worker := range workers {
			t.Run(fmt.Sprint(worker), func(t *testing.T) {
				t.Parallel()
				for seed := first + worker; time.Since(began) < *duration && !c.failed(); seed += workers {
					if *only == "" || hasAll(optionLists.Example(seed), strings.Split(*only, ",")) {
						c.run(t, seed)
					}
				}
			})
		}
	})
	if c.runs == 0 {
		t.Fatalf("no seed had an option that begins with %q: see dimensions in options.go, whose defaults do not count", *only)
	}
	t.Logf("%d runs, %.0f per second and core", c.runs, float64(c.runs)/time.Since(began).Seconds()/float64(workers))
	c.report(t)
}

// hasAll reports whether each prefix begins the name of an option.
func hasAll(options, prefixes []string) bool {
	for _, prefix := range prefixes {
		if !slices.ContainsFunc(options, func(name string) bool { return strings.HasPrefix(name, prefix) }) {
			return false
		}
	}
	return true
}
