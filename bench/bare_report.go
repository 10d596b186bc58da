package main

import (
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// An entrant is a contender, and its turns in one scenario.
type entrant struct {
	name  string
	turns []turnResult
}

func (e entrant) rates() []float64 {
	return lists.Map(e.turns, func(t turnResult) float64 { return t.Rate })
}

// against compares the rates of two entrants that have taken turns.
func (e entrant) against(other entrant) spread { return pairedSpread(e.rates(), other.rates()) }

// perCommit divides a count of all turns by their commits.
func (e entrant) perCommit(count func(turnResult) float64) float64 {
	var sum, commits float64
	for _, t := range e.turns {
		sum += count(t)
		commits += t.Commits
	}
	return sum / max(commits, 1)
}

// addShare adds nearcache's share of the bare protocol's rate, and a table with the cost of a commit. The first of the
// caches is nearcache. A target of 0 is none.
func (r *report) addShare(scenario string, target float64, limit entrant, caches ...entrant) {
	share := caches[0].against(limit)
	figure := row{what: "share of the bare protocol, " + scenario, figure: share.asShare()}
	if target > 0 {
		figure.target = fmt.Sprintf("≥ %.0f %%", 100*target)
		figure.met = share.median >= target
	}
	r.rows = append(r.rows, figure)

	t := table{{
		"one commit, " + scenario, "commands", "round trips", "goroutines started", "goroutines woken",
		"share of the bare protocol",
	}}
	for _, e := range caches {
		t = append(t, append(e.commitCells(), e.against(limit).asShare()))
	}
	r.details = append(r.details, append(t, append(limit.commitCells(), "100 %")))
}

func (e entrant) commitCells() []string {
	return []string{
		e.name,
		fmt.Sprintf("%.1f", e.perCommit(func(t turnResult) float64 { return t.Commands })),
		fmt.Sprintf("%.1f", e.perCommit(func(t turnResult) float64 { return t.Activity.RoundTrips })),
		fmt.Sprintf("%.1f", e.perCommit(func(t turnResult) float64 { return t.Activity.Started })),
		fmt.Sprintf("%.0f", e.perCommit(func(t turnResult) float64 { return t.Activity.Woken })),
	}
}
