package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

const (
	progressEvery = 10 * time.Second

	// startLimit is how long the servers and the nodes may take to start.
	startLimit = 5 * time.Minute

	// shownViolations of each rule are told with their history; of more only the number.
	shownViolations = 5
)

// run does the rounds and prints what came of it. It reports whether every promise was kept.
func run(
	ctx context.Context, topology string, tracking nearcache.TrackingPolicy, seed uint64, rounds []round,
) (kept bool, err error) {
	var mu sync.Mutex
	var f *fleet
	shown := make(map[oracle.Rule]int)
	onViolation := func(v oracle.Violation) {
		mu.Lock()
		defer mu.Unlock()
		if shown[v.Rule]++; shown[v.Rule] <= shownViolations {
			fmt.Printf("%v%s  seed %d\n", v, f.journal.around(v.Read.Began), seed)
		}
	}
	fmt.Printf("%s, seed %d\n", topology, seed)
	starting, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	mu.Lock()
	f, err = startFleet(starting, topology, tracking, seed, onViolation)
	mu.Unlock()
	if err != nil {
		return false, err
	}
	began := time.Now()
	finished := make(chan struct{})
	var progress sync.WaitGroup
	progress.Go(func() {
		tick := time.NewTicker(progressEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				fmt.Println(f.progress(time.Since(began)))
			case <-finished:
				return
			}
		}
	})
	err = f.run(ctx, rounds)
	took := time.Since(began)
	close(finished)
	progress.Wait()
	err = errors.Join(err, f.close())
	var duration time.Duration
	for _, r := range rounds {
		duration += r.Length
	}
	views, tooFew := reportViews(f.oracle.Groups(), duration)
	fmt.Print("\n", views, f.summary(took, seed))
	return f.violations() == 0, errors.Join(err, tooFew)
}

// violations counts what the oracle found, and what the library found itself.
func (f *fleet) violations() (n uint64) {
	_, n = f.verified()
	for _, count := range f.broken() {
		n += count
	}
	return n + f.bystanders.harmed.Load()
}

// broken counts the violations by rule.
func (f *fleet) broken() map[oracle.Rule]uint64 {
	counts := f.oracle.Counts().Violations
	source := f.commits.source.Counts()
	counts[oracle.SourceReached], counts[oracle.NoOlderCommit] = source.Unreached, source.Older
	return counts
}

func (f *fleet) verified() (coherent, wrong uint64) {
	for _, n := range f.nodes {
		c, w := n.verified()
		coherent, wrong = coherent+c, wrong+w
	}
	return coherent, wrong
}

func (f *fleet) injected() (n uint64) {
	for _, count := range f.faults {
		n += count.Load()
	}
	return n
}

// localShare returns the share of L1 in the reads whose origin is known.
func localShare(groups []*oracle.Group, seed uint64) string {
	if readersOverwrite(seed) {
		return "an unknown share" // see madeUnknown
	}
	var local, remote uint64
	for _, g := range groups {
		if g.Demand != oracle.Direct && g.Feature == oracle.Cache {
			local += g.Local
			remote += g.Remote
		}
	}
	return fmt.Sprintf("%.2f%%", 100*float64(local)/float64(max(1, local+remote)))
}

func (f *fleet) progress(elapsed time.Duration) string {
	counts := f.oracle.Counts()
	return fmt.Sprintf("%v: %d reads checked (%.0f/s), %s from L1, %d writes, %d faults, %d violations",
		elapsed.Round(time.Second), counts.Reads, float64(counts.Reads)/elapsed.Seconds(), localShare(f.oracle.Groups(), f.seed),
		f.writers.acknowledged.Load(), f.injected(), f.violations())
}

func (f *fleet) summary(took time.Duration, seed uint64) string {
	counts, groups := f.oracle.Counts(), f.oracle.Groups()
	var failed, failSafe uint64
	var slowest time.Duration
	for _, n := range f.nodes {
		failed += n.failedReads.Load()
		failSafe += n.failSafe.Load()
		slowest = max(slowest, time.Duration(n.slowest.Load()))
	}
	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-22s "+format+"\n", append([]any{name}, args...)...)
	}
	fmt.Fprintln(&b)
	line("reads checked", "%d in %v, %.0f/s", counts.Reads, took.Round(time.Second), float64(counts.Reads)/took.Seconds())
	line("undecided", "%d", counts.Undecided)
	line("served from L1", "%s", localShare(groups, seed))
	line("reads that failed", "%d; longest read %v", failed, slowest.Round(time.Millisecond))
	line("past every bound", "%d by FailSafe, to readers that were told", failSafe)
	w := f.writers
	line("writes", "%d acknowledged, %d refused, %d unknown, %d held back", w.acknowledged.Load(), w.refused.Load(), w.unknown.Load(), w.denied.Load())
	line("orders found", "for %d histories of %d fresh reads; %d given up, %d have none", f.orders.Checked.Load(), f.orders.Reads.Load(), f.orders.GivenUp.Load(), f.orders.Failures.Load())
	if v := &f.visits; v.opened.Load()+v.failed.Load() > 0 {
		line("visitors", "%d opened, %d did not, %d closed with an error", v.opened.Load(), v.failed.Load(), v.unclean.Load())
	}
	coherent, wrong := f.verified()
	line("verified by a node", "%d coherent, %d wrong", coherent, wrong)
	fmt.Fprintln(&b)
	line("faults", "%d", f.injected())
	for _, kind := range slices.Sorted(maps.Keys(f.faults)) {
		fmt.Fprintf(&b, "  %-28s %d\n", kind, f.faults[kind].Load())
	}
	fmt.Fprintf(&b, "\n%v", f.commits)
	fmt.Fprintln(&b, "\nstaleness")
	b.WriteString(stalenessTable(groups))
	fmt.Fprintln(&b)
	broken := f.broken()
	line("violations", "%d", f.violations())
	for _, rule := range oracle.Rules() {
		fmt.Fprintf(&b, "  %-20v %d\n", rule, broken[rule])
	}
	b.WriteString(f.bystanders.summary())
	fmt.Fprintln(&b, "\n"+result(counts.Reads, f.injected(), f.violations(), groups, seed))
	return b.String()
}

// stalenessTable has a line for each group that has read anything.
func stalenessTable(groups []*oracle.Group) string {
	var b strings.Builder
	for _, g := range groups {
		if g.Staleness.Reads()+g.Missing > 0 {
			fmt.Fprintf(&b, "  %-21v %v\n", g.Feature, g)
		}
	}
	return b.String()
}

// result is a run in one line.
func result(reads, faults, violations uint64, groups []*oracle.Group, seed uint64) string {
	return fmt.Sprintf("%d reads judged under %d faults: %d violations; the stalest read %s; seed %d", reads, faults, violations, stalest(groups), seed)
}

// stalest tells the read that used up most of its bound.
func stalest(groups []*oracle.Group) string {
	var worst *oracle.Group
	share := func(g *oracle.Group) float64 { return float64(g.Staleness.Max()) / float64(g.Bound) }
	for _, g := range groups {
		if g.Bound > 0 && (worst == nil || share(g) > share(worst)) {
			worst = g
		}
	}
	if worst == nil {
		return "had no bound"
	}
	return fmt.Sprintf("was %v old, of %v allowed", worst.Staleness.Max().Round(time.Millisecond), worst.Bound)
}
