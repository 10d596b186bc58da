package main

import (
	"fmt"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/svg"
)

// A panel is one scenario of the chart, with a tally for each strategy.
type panel struct {
	title   string
	tallies []tally
}

// drawChart returns an SVG with two bars for each strategy and scenario: reads per second, and the share of stale
// reads. All panels have the same scales.
func drawChart(strategies []strategy, panels []panel) string {
	const (
		width, margin      = 800, 12
		readsX, readsWidth = 140, 340
		staleX, staleWidth = 570, 150
	)
	most := 0.0
	for _, p := range panels {
		for _, t := range p.tallies {
			most = max(most, t.rate())
		}
	}
	var chart svg.Chart
	y := 24.0
	chart.Text(readsX, y, svg.Bold, "reads per second (one scale for all groups)")
	chart.Text(staleX, y, svg.Bold, "stale reads, and the stalest")
	for _, p := range panels {
		chart.Text(margin, y, svg.Bold, p.title)
		for i, t := range p.tallies {
			color := svg.Gray
			if i == 0 {
				color = svg.Blue
			}
			y += svg.Line
			chart.Text(margin, y, svg.Plain, strategies[i].name)
			chart.Bar(readsX, y, readsWidth*t.rate()/most, color, measure.Grouped(t.rate()))
			stale := fmt.Sprintf("%.2f %%, %v", 100*t.staleShare(), measure.Round(t.stalest))
			chart.Bar(staleX, y, staleWidth*t.staleShare(), svg.Orange, stale)
		}
		y += 1.5 * svg.Line
	}
	return chart.Document("Reads per second and stale reads of nearcache and its peers", width, y-margin)
}
