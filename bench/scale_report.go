package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/svg"
)

func redisCPU(u usage) float64     { return u.RedisCPU }
func socketWrites(u usage) float64 { return u.SocketWrites }

// cell returns the cell of a strategy, or nil if it did not run.
func (g scaleGroup) cell(id string) *scaleCell {
	for _, c := range g.cells {
		if c.id == id {
			return c
		}
	}
	return nil
}

// cached returns the cells of the strategies that have a local cache.
func (g scaleGroup) cached() []*scaleCell {
	return lists.Filter(g.cells, func(c *scaleCell) bool { return c.id != plainID })
}

// againstPlain returns Redis's CPU time as a multiple of that with plain cache-aside.
func (g scaleGroup) againstPlain(c *scaleCell) float64 { return c.against(g.cell(plainID), redisCPU) }

// perRequest returns the median of the rounds.
func (c *scaleCell) perRequest(figure func(usage) float64) float64 {
	return median(lists.Map(c.rounds, func(u usage) float64 { return figure(u) / u.Requests }))
}

// against returns the median of the rounds' ratios. Both sides of each ratio had the same requests.
func (c *scaleCell) against(other *scaleCell, figure func(usage) float64) float64 {
	var ratios []float64
	for i, u := range c.rounds {
		ratios = append(ratios, figure(u)/figure(other.rounds[i]))
	}
	return median(ratios)
}

func scaleReport(traffics []traffic, groups []scaleGroup) (r report) {
	r.intro = fmt.Sprintf("Medians of %d rounds of %v. CPU times and counts are per request.\n",
		len(groups[0].cells[0].rounds), scaleRound)
	for _, t := range traffics {
		r.intro += fmt.Sprintf("\n- %v; %d keys, Zipf %g, values of %d bytes.", t, t.keys, t.zipf, t.valueBytes)
	}
	for _, g := range groups {
		r.rows = append(r.rows, g.verdicts()...)
		r.details = append(r.details, g.table())
	}
	return r
}

// scaleLimits are the targets and requirements of key tracking.
//
// It makes the same round trips as rueidisaside for a miss and a load, and adds the heartbeats that bound staleness.
// Against plain cache-aside, a deletion costs a push and a fetch for each node that held the key.
var scaleLimits = []struct {
	what             string
	figure           func(usage) float64
	peer             string
	workloads        string
	nodes            []int
	target, required float64
}{
	{"socket writes", socketWrites, asideID, "AB", []int{30, 100}, 1, 1.3},
	{"CPU", redisCPU, asideID, "AB", []int{30, 100}, 0.8, 1.35},
	{"CPU", redisCPU, plainID, "B", []int{30}, 0.35, 0.7},
	{"CPU", redisCPU, plainID, "B", []int{100}, 0.5, 1},
}

func (g scaleGroup) verdicts() (rows []row) {
	for _, l := range scaleLimits {
		own, peer := g.cell(keysID), g.cell(l.peer)
		applies := slices.Contains(l.nodes, g.nodes) && strings.Contains(l.workloads, g.traffic.name)
		if applies && own != nil && peer != nil {
			what := fmt.Sprintf("%v: Redis's %s with key tracking, against %s", g, l.what, peer.name)
			cost := own.against(peer, l.figure)
			rows = append(rows, atMost(what, cost, l.target, ""), requiredAtMost(cost, l.required))
		}
	}
	return rows
}

func (g scaleGroup) table() table {
	reference := g.cell(plainID)
	if reference == nil {
		reference = g.cells[len(g.cells)-1]
	}
	t := table{{g.String(), "Redis's CPU", "ratio", "socket writes", "commands", "nodes' CPU", "hits", "queries", "p99"}}
	for _, c := range g.cells {
		p99s := lists.Map(c.rounds, func(u usage) float64 { return u.P99.Seconds() })
		t = append(t, []string{
			c.name,
			fmt.Sprintf("%.1f µs", 1e6*c.perRequest(redisCPU)),
			fmt.Sprintf("%.2f×", c.against(reference, redisCPU)),
			fmt.Sprintf("%.2f", c.perRequest(socketWrites)),
			fmt.Sprintf("%.2f", c.perRequest(func(u usage) float64 { return u.Commands })),
			fmt.Sprintf("%.0f µs", 1e6*c.perRequest(func(u usage) float64 { return u.NodeCPU })),
			fmt.Sprintf("%.1f %%", 100*c.perRequest(func(u usage) float64 { return u.Hits })),
			fmt.Sprintf("%.3f", c.perRequest(func(u usage) float64 { return u.Queries })),
			fmt.Sprintf("%.1f ms", 1e3*median(p99s)),
		})
	}
	return t
}

// commandTable shows Redis's commandstats of the last round. A script's time includes the commands that it calls.
func (g scaleGroup) commandTable() table {
	t := table{{g.String(), "command", "calls", "µs each", "of Redis's CPU"}}
	for _, c := range g.cells {
		last := c.rounds[len(c.rounds)-1]
		for line := range strings.Lines(last.CommandStats) {
			command, stats, _ := strings.Cut(strings.TrimPrefix(line, "cmdstat_"), ":")
			var calls, micros float64
			_, err := fmt.Sscanf(stats, "calls=%f,usec=%f", &calls, &micros)
			if err != nil || calls == 1 { // the heading, or a command of the measurement
				continue
			}
			share := fmt.Sprintf("%.1f %%", 100*micros/1e6/last.RedisCPU)
			t = append(t, []string{c.name, command, measure.Grouped(calls), fmt.Sprintf("%.1f", micros/calls), share})
		}
	}
	return t
}

// drawScaleChart returns an SVG with a row of panels for each workload, and a column for each fleet size.
// All panels have the same scale.
func drawScaleChart(byTraffic [][]scaleGroup) string {
	const (
		title                  = "Redis's CPU time by fleet size. 1× is plain cache-aside, and less is better."
		width, margin          = 800, 12
		left, column, barWidth = 180, 205, 140
		labelWidth             = 45 // labels stand before the bars, where the 1× line cannot cross them
	)
	most := 1.0
	for _, groups := range byTraffic {
		for _, g := range groups {
			for _, c := range g.cells {
				most = max(most, g.againstPlain(c))
			}
		}
	}
	var chart svg.Chart
	y := 24.0
	chart.Text(margin, y, svg.Bold, title)
	for _, groups := range byTraffic {
		y += 1.5 * svg.Line
		chart.Text(margin, y, svg.Bold, groups[0].traffic.String())
		baseline := func(bar int) float64 { return y + float64(bar+2)*svg.Line }
		bars := groups[0].cached()
		for bar, c := range bars {
			chart.Text(margin, baseline(bar), svg.Plain, c.name)
		}
		for i, g := range groups {
			x := float64(left + i*column)
			chart.Text(x, y+svg.Line, svg.Plain, fmt.Sprintf("%d nodes", g.nodes))
			for bar, c := range g.cached() {
				cost := g.againstPlain(c)
				chart.Text(x, baseline(bar), svg.Plain, fmt.Sprintf("%.2f×", cost))
				chart.Bar(x+labelWidth, baseline(bar), barWidth*cost/most, c.color, "")
			}
			chart.Gridline(x+labelWidth+barWidth/most, baseline(0), baseline(len(bars)-1), "1×")
		}
		y = baseline(len(bars))
	}
	return chart.Document(title, width, y+margin)
}
