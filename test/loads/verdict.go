package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// The subject loses a seed from these differences on.
const (
	losingPoints = 3   // more of its reads fail
	losingRows   = 1.5 // times as many rows
)

// These are the required figures.
const (
	maxLostPercent        = 3
	maxHealthyLostPercent = 3
	maxUnrecoveredPercent = 1
	maxMeanPoints         = 0.5
)

// loses reports whether the subject loses a seed. Both sides have made the same reads.
func loses(subject, other service.Tally) bool {
	failsMore := 100*(subject.Failed-other.Failed) >= losingPoints*subject.Reads
	asksMore := subject.Rows > other.Rows && float64(subject.Rows) >= losingRows*float64(other.Rows)
	failsFewer := subject.Failed < other.Failed
	return failsMore || (asksMore && !failsFewer)
}

// harm orders lost seeds. It is 1 at either threshold.
func harm(subject, other service.Tally) float64 {
	points := subject.FailedPercent() - other.FailedPercent()
	furtherRows := float64(subject.Rows-other.Rows) / float64(max(1, other.Rows))
	return max(points/losingPoints, furtherRows/(losingRows-1))
}

// lostSeeds returns the indexes of the results that the subject loses, the worst first.
func lostSeeds(subject, other side) []int {
	var lost []int
	for i := range subject.results {
		if loses(subject.results[i].Tally, other.results[i].Tally) {
			lost = append(lost, i)
		}
	}
	harmAt := func(i int) float64 { return harm(subject.results[i].Tally, other.results[i].Tally) }
	slices.SortStableFunc(lost, func(a, b int) int { return cmp.Compare(harmAt(b), harmAt(a)) })
	return lost
}

// lostHealthyParts returns the indexes of the results whose healthy part the subject loses.
func lostHealthyParts(subject, other side) []int {
	var lost []int
	for i, own := range subject.results {
		furtherFailures := own.HealthyFailed - other.results[i].HealthyFailed
		if own.HealthyReads > 0 && 100*furtherFailures >= losingPoints*own.HealthyReads {
			lost = append(lost, i)
		}
	}
	return lost
}

// chanceCount is how many further failures or queries two short periods may differ by, whatever their share.
const chanceCount = 10

// recovers reports whether failures and queries are back at the level of the run without the event.
func recovers(r service.Recovery) bool {
	after, calm := r.AfterEvent, r.WithoutEvent
	failsMore := func(further, calls int) bool { return further > chanceCount && 100*further >= losingPoints*calls }
	readsFail := failsMore(after.Failed-calm.Failed, after.Reads)
	writesFail := failsMore(after.FailedWrites-calm.FailedWrites, after.Writes)
	asksMore := after.Queries-calm.Queries > chanceCount && float64(after.Queries) >= losingRows*float64(calm.Queries)
	return !readsFail && !writesFail && !asksMore
}

// unrecovered returns the indexes of the results that do not recover, and how many results were judged.
func (s side) unrecovered() (indexes []int, judged int) {
	for i, r := range s.results {
		if r.Recovery == nil {
			continue
		}
		judged++
		if !recovers(*r.Recovery) {
			indexes = append(indexes, i)
		}
	}
	return indexes, judged
}

// meanFailedPercent gives each seed the same weight.
func (s side) meanFailedPercent() float64 {
	var sum float64
	for _, r := range s.results {
		sum += r.FailedPercent()
	}
	return sum / float64(len(s.results))
}

// leakingSeeds returns the seeds in which a goroutine of the library outlived Close.
func (s side) leakingSeeds() []uint64 {
	var seeds []uint64
	for _, r := range s.results {
		if len(r.Leaks) > 0 {
			seeds = append(seeds, r.Seed)
		}
	}
	return seeds
}

// A comparison has at least one release among its other sides.
type comparison struct {
	subject  side
	others   []side
	defaults bool // the services ran with the default limits
}

func (c comparison) sides() []side { return append([]side{c.subject}, c.others...) }

func (c comparison) releases() []side {
	return slices.DeleteFunc(slices.Clone(c.others), func(s side) bool { return !isRelease(s.name) })
}

// A figure must not exceed its limit.
type figure struct {
	name, unit   string
	value, limit float64
}

func (f figure) missed() bool { return f.value > f.limit }

func (c comparison) figures() []figure {
	var figures []figure
	releases, seeds := c.releases(), len(c.subject.results)
	for _, release := range releases {
		lost := len(lostSeeds(c.subject, release))
		figures = append(figures, figure{
			name: fmt.Sprintf("seeds lost against %s (%d of %d)", release.name, lost, seeds), unit: "%",
			value: float64(100*lost) / float64(seeds), limit: maxLostPercent,
		})
	}
	for _, other := range c.others {
		if other.name == perRequest {
			lost := len(lostHealthyParts(c.subject, other))
			figures = append(figures, figure{
				name: fmt.Sprintf("healthy parts lost against %s (%d of %d)", other.name, lost, seeds), unit: "%",
				value: float64(100*lost) / float64(seeds), limit: maxHealthyLostPercent,
			})
		}
	}
	best := slices.MinFunc(releases, func(a, b side) int {
		return cmp.Compare(a.meanFailedPercent(), b.meanFailedPercent())
	})
	unrecovered, judged := c.subject.unrecovered()
	return append(figures, figure{
		name: fmt.Sprintf("seeds that do not recover (%d of %d, %d judged)", len(unrecovered), seeds, judged), unit: "%",
		value: float64(100*len(unrecovered)) / float64(seeds), limit: maxUnrecoveredPercent,
	}, figure{
		name: "mean share of failed reads above " + best.name, unit: "points",
		value: c.subject.meanFailedPercent() - best.meanFailedPercent(), limit: maxMeanPoints,
	}, figure{
		name: "goroutines after Close", unit: "seeds",
		value: float64(len(c.subject.leakingSeeds())),
	})
}
