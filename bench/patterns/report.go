package main

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// A column is a heading, and the one value that each row has under it.
type column[R any] struct {
	heading string
	cell    func(R) string
}

// unknown is the cell of what does not apply, or cannot be measured.
const unknown = "–"

var speedColumns = []column[result]{
	{"transport", func(r result) string { return r.name }},
	{"write to read elsewhere", func(r result) string { return duration(r.latency.Median()) }},
	{"p99", func(r result) string { return duration(r.latency.Quantile(0.99)) }},
	{"writes/s", func(r result) string { return measure.Grouped(r.writes) }},
	{"bytes/write", func(r result) string { return measure.Grouped(r.bytes) }},
	{"broker CPU/write", func(r result) string { return when(r.cpuKnown, measure.Round(r.cpu).String()) }},
}

// An episode is one row of the table of faults.
type episode struct {
	system, phase string
	outcome
}

var episodeColumns = []column[episode]{
	{heading: "transport", cell: func(e episode) string { return e.system }},
	{heading: "phase", cell: func(e episode) string { return e.phase }},
	{heading: "stalest read", cell: func(e episode) string { return duration(e.stale) }},
	{heading: "lost messages", cell: func(e episode) string { return when(e.counted, fmt.Sprint(e.lost)) }},
	{heading: "loss reported", cell: func(e episode) string {
		return when(e.lost > 0, map[bool]string{true: "yes", false: "**no**"}[e.reported])
	}},
	{heading: "back after", cell: func(e episode) string { return duration(e.back) }},
}

var boundColumns = []column[boundResult]{
	{"transport", func(r boundResult) string { return r.name }},
	{"stalest read, default", func(r boundResult) string { return duration(r.unbounded.stale) }},
	{"stalest read, `RequireBus`", func(r boundResult) string { return duration(r.total().stale) }},
	{"reads beyond the bound", func(r boundResult) string { return fmt.Sprint(r.total().beyond) }},
	{"round trips of `Fence`", func(r boundResult) string { return when(r.wired, fmt.Sprint(r.fenceTrips)) }},
	{"idle requests, 100 nodes against 10", func(r boundResult) string { return when(r.wired, fmt.Sprintf("%.1f×", r.growth().requests)) }},
	{"idle deliveries, 100 nodes against 10", func(r boundResult) string { return when(r.wired, fmt.Sprintf("%.1f×", r.growth().received)) }},
	{"idle requests/s of a node", func(r boundResult) string { return when(r.wired, fmt.Sprintf("%.1f", r.idleLarge.requests/largeFleet)) }},
}

var boundEpisodeColumns = []column[episode]{
	episodeColumns[0], episodeColumns[1], episodeColumns[2],
	{heading: "reads", cell: func(e episode) string { return fmt.Sprint(e.reads) }},
	{heading: "beyond the bound", cell: func(e episode) string { return fmt.Sprint(e.beyond) }},
	episodeColumns[5],
}

func when(known bool, cell string) string {
	if !known {
		return unknown
	}
	return cell
}

// duration prints milliseconds, so that the rows of a table are easy to compare.
func duration(d time.Duration) string {
	millis := float64(measure.Round(d)) / float64(time.Millisecond)
	if millis < 10 {
		return fmt.Sprintf("%.2f ms", millis)
	}
	return measure.Grouped(math.Round(millis)) + " ms"
}

// table is the rows in Markdown.
func table[R any](columns []column[R], rows []R) string {
	line := func(cell func(column[R]) string) string {
		return "| " + strings.Join(lists.Map(columns, cell), " | ") + " |\n"
	}
	var b strings.Builder
	b.WriteString(line(func(c column[R]) string { return c.heading }) + "|" + strings.Repeat("---|", len(columns)) + "\n")
	for _, row := range rows {
		b.WriteString(line(func(c column[R]) string { return c.cell(row) }))
	}
	return b.String()
}

// A report is what one part of the run has measured.
type report struct {
	part, details string
}

func reportSpeed(results []result) report {
	var episodes []episode
	for _, r := range results {
		episodes = append(episodes, episode{r.name, "healthy", r.healthy}, episode{r.name, "cut off", r.cut})
		if r.restart != nil {
			episodes = append(episodes, episode{r.name, "restart", *r.restart})
		}
	}
	return report{speedPart, table(speedColumns, results) + "\n" + table(episodeColumns, episodes)}
}

func reportBound(results []boundResult) report {
	var episodes []episode
	for _, r := range results {
		episodes = append(episodes, r.episodes...)
	}
	return report{part: boundPart, details: table(boundColumns, results) + "\n" + table(boundEpisodeColumns, episodes)}
}

func replace(document, part, tables string) error {
	return measure.Insert(document, "make patterns, "+part, tables+"\nMeasured on "+measure.Machine()+".\n")
}
