package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

var serviceIntro = fmt.Sprintf("Redis is %v away, and a value has 2 KB of JSON, which the other libraries decode at every read.\n"+
	"A cold start sends batches of %d to a new node for %v. [The method](README.md#the-guides-service) defines the columns.",
	shopRoundTrip, batchSize, coldRun)

// shopResults are the rounds of one cell in one scenario.
type shopResults []shopResult

// summary has the sums of the counts, the medians of the latencies, and the longest warm-up.
func (all shopResults) summary() (sum shopResult) {
	var p50, p99 measure.Samples
	for _, r := range all {
		sum.Requests += r.Requests
		sum.Writes += r.Writes
		sum.Failures += r.Failures
		sum.Commands += r.Commands
		sum.Queries += r.Queries
		sum.Allocations += r.Allocations
		sum.Bytes += r.Bytes
		sum.Goroutines += r.Goroutines
		sum.WarmUp = max(sum.WarmUp, r.WarmUp)
		p50, p99 = append(p50, r.P50), append(p99, r.P99)
	}
	sum.P50, sum.P99 = measure.Round(p50.Median()), measure.Round(p99.Median())
	return sum
}

func (r shopResult) commandsPerThousand() string {
	return measure.Grouped(1000 * r.Commands / r.Requests)
}

func (s steadyScenario) addTo(r *report, cells []shopCell, results []shopResults) {
	t := table{{
		s.String(), "requests/s", "nearcache ÷ this", "p50", "p99",
		"commands/1,000 requests", "queries/write", "allocations/request",
	}}
	entrants := make([]entrant, len(cells))
	var builds []entrant // of nearcache
	for i, c := range cells {
		entrants[i] = entrant{c.name, lists.Map(results[i], shopResult.asTurn)}
		lead, sum := entrants[0].against(entrants[i]), results[i].summary()
		t = append(t, []string{
			c.name, spreadOf(entrants[i].rates()).asRate(), fmt.Sprintf("%.2f×", lead.median),
			sum.P50.String(), sum.P99.String(), sum.commandsPerThousand(),
			fmt.Sprintf("%.1f", sum.Queries/max(sum.Writes, 1)), fmt.Sprintf("%.1f", sum.Allocations/sum.Requests),
		})
		if c.name == asideName {
			r.rows = append(r.rows, lead.atLeast(fmt.Sprintf("requests per second against %s, %v", c.name, s), s.lead))
		}
		if c.isNearcache() {
			builds = append(builds, entrants[i])
		}
	}
	r.details = append(r.details, t)
	if limit := slices.IndexFunc(cells, func(c shopCell) bool { return c.id == bareID }); limit >= 0 {
		r.addShare(s.String(), s.share, entrants[limit], builds...)
	}
}

func (s coldScenario) addTo(r *report, cells []shopCell, results []shopResults) {
	title := fmt.Sprintf("cold start at %s batches/s", measure.Grouped(float64(s.rate)))
	if s.cpu > 0 {
		title = fmt.Sprintf("cold start at %.0f %% of the CPU", 100*s.cpu)
	}
	inTime := fmt.Sprint("warm within ", warmUpTarget)
	t := table{{title, inTime, "longest warm-up", "failed", "p50", "p99", "commands/1,000 requests", "queries/run"}}
	for i, c := range cells {
		sum, runs := results[i].summary(), len(results[i])
		warmRuns := len(lists.Filter(results[i], func(run shopResult) bool { return run.WarmUp <= warmUpTarget }))
		warm := fmt.Sprintf("%d of %d runs", warmRuns, runs)
		t = append(t, []string{
			c.name, warm, warmUpText(sum.WarmUp), fmt.Sprintf("%.1f %%", 100*sum.Failures/sum.Requests),
			sum.P50.String(), sum.P99.String(), sum.commandsPerThousand(), measure.Grouped(sum.Queries / float64(runs)),
		})
		if i == 0 {
			r.rows = append(r.rows, row{title + ", " + inTime, warm, "all", warmRuns == runs})
			if s.required {
				r.rows = append(r.rows, required("all", warmRuns == runs))
			}
		}
	}
	r.details = append(r.details, t)
}

// addWaiting reports the cost of a reader that joins a fetch, and the further cost of its hedged load.
func addWaiting(r *report, cells []shopCell, joining, hedging []shopResults) {
	figures := []struct {
		what   string
		target float64
		of     func(join, hedge shopResult) float64
	}{
		{"allocations", 25, func(join, _ shopResult) float64 { return join.Allocations }},
		{"KB", 8, func(join, _ shopResult) float64 { return join.Bytes / 1000 }},
		{"allocations of its hedge", 100, func(join, hedge shopResult) float64 { return hedge.Allocations - join.Allocations }},
		{"goroutines of its hedge", 3, func(join, hedge shopResult) float64 { return hedge.Goroutines - join.Goroutines }},
	}
	for i, c := range cells {
		join, hedge := joining[i].summary(), hedging[i].summary()
		for _, f := range figures {
			what := fmt.Sprintf("%s, a batch that joins a fetch: %s", c.name, f.what)
			each := f.of(join, hedge) / join.Requests
			r.rows = append(r.rows, row{what, fmt.Sprintf("%.1f", each), fmt.Sprint("≤ ", f.target), each <= f.target})
		}
	}
}

func warmUpText(warmUp time.Duration) string {
	if warmUp >= coldRun {
		return fmt.Sprint("over ", coldRun)
	}
	return warmUp.String()
}
