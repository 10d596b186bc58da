package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// worstSeeds is how many lost seeds the summary describes for each other side.
const worstSeeds = 30

// A page is text whose tabs form columns.
type page struct{ text strings.Builder }

func (p *page) line(format string, args ...any) { fmt.Fprintf(&p.text, format+"\n", args...) }

func (p *page) String() string {
	var aligned strings.Builder
	table := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, p.text.String())
	_ = table.Flush() // a Builder never fails
	return aligned.String()
}

// summary reports many seeds.
func (c comparison) summary() string {
	var p page
	p.line("\nside\tmean failed\tfailed in healthy parts\trows\tmedian p99\t%s loses\t%[1]s wins\tseeds that leak", c.subject.name)
	for _, s := range c.sides() {
		rows, healthyFailed := 0, 0
		var p99s []time.Duration
		for _, r := range s.results {
			rows += r.Rows
			healthyFailed += r.HealthyFailed
			p99s = append(p99s, r.P99)
		}
		slices.Sort(p99s)
		p.line("%s\t%.2f %%\t%d\t%d\t%v\t%d\t%d\t%d", s.name, s.meanFailedPercent(), healthyFailed, rows,
			short(p99s[len(p99s)/2]), len(lostSeeds(c.subject, s)), len(lostSeeds(s, c.subject)), len(s.leakingSeeds()))
	}
	for _, other := range c.others {
		if isRelease(other.name) {
			c.describeLost(&p, "Lost against "+other.name+", the worst first", lostSeeds(c.subject, other))
		} else if other.name == perRequest {
			c.describeLost(&p, "Healthy parts lost against "+other.name, lostHealthyParts(c.subject, other))
		}
	}
	unrecovered, _ := c.subject.unrecovered()
	c.describeLost(&p, "Not recovered from the event", unrecovered)
	if seeds := c.subject.leakingSeeds(); len(seeds) > 0 {
		p.line("\nGoroutines outlive Close in these seeds: %v", seeds)
	}
	return p.String()
}

func (c comparison) describeLost(p *page, title string, indexes []int) {
	if len(indexes) == 0 {
		return
	}
	var seeds []uint64
	for _, i := range indexes {
		seeds = append(seeds, c.subject.results[i].Seed)
	}
	p.line("\n%s: %v", title, seeds)
	for _, i := range indexes[:min(len(indexes), worstSeeds)] {
		c.describeSeed(p, i)
	}
}

// details reports a single seed.
func (c comparison) details() string {
	var p page
	c.describeSeed(&p, 0)
	describeRuns(&p, c.sides(), service.Generate(c.subject.results[0].Seed).Traffic.Length)
	return p.String()
}

// describeRuns shows the timeline and the failures of each side's only result.
func describeRuns(p *page, sides []side, length time.Duration) {
	for _, s := range sides {
		r := s.results[0]
		p.line("\n%s, traced in %s", s.name, s.trace)
		p.line("  from\t%s", tallyHeader)
		for part, t := range r.Timeline {
			p.line("  %v\t%s", length*time.Duration(part)/time.Duration(len(r.Timeline)), tallyRow(t))
		}
		for _, cause := range slices.Sorted(maps.Keys(r.Failures)) {
			p.line("  %d reads: %s", r.Failures[cause], cause)
		}
		for _, stack := range r.Leaks {
			p.line("  outlives Close: %s", stack)
		}
	}
}

func (c comparison) describeSeed(p *page, index int) {
	seed := c.subject.results[index].Seed
	generated, command := service.Generate(seed), "make loads"
	if c.defaults {
		generated = generated.WithDefaultLimits()
		command += " DEFAULTS=1"
	}
	if c.subject.name != workingTree {
		command += " SUBJECT=" + c.subject.name
	}
	p.line("\n%s SEED=%d", command, seed)
	for line := range strings.SplitSeq(generated.String(), "\n") {
		p.line("  %s", line)
	}
	p.line("    side\t%s", tallyHeader)
	for _, s := range c.sides() {
		p.line("    %s\t%s", s.name, tallyRow(s.results[index].Tally))
	}
	if recovery := c.subject.results[index].Recovery; recovery != nil {
		settled, _ := generated.SettledAt()
		p.line("    %s from %v on\t%s", c.subject.name, short(settled), tallyRow(recovery.AfterEvent))
		p.line("    the same without the event\t%s", tallyRow(recovery.WithoutEvent))
	}
}

const tallyHeader = "reads\tfailed\tin the healthy part\trows\tqueries\tcancelled\trefused\tp99\tfailed writes"

func tallyRow(t service.Tally) string {
	return fmt.Sprintf("%d\t%d (%.1f %%)\t%d of %d\t%d\t%d\t%d\t%d\t%v\t%d of %d", t.Reads, t.Failed, t.FailedPercent(),
		t.HealthyFailed, t.HealthyReads, t.Rows, t.Queries, t.Cancelled, t.Refused, short(t.P99), t.FailedWrites, t.Writes)
}

func short(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

func describeFigures(figures []figure) string {
	var p page
	p.line("\nfigure\tvalue\trequired\tverdict")
	for _, f := range figures {
		verdict := "ok"
		if f.missed() {
			verdict = "MISSED"
		}
		p.line("%s\t%.2f %s\tat most %v\t%s", f.name, f.value, f.unit, f.limit, verdict)
	}
	return p.String()
}
