package main

import (
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

func tailIntro(turns int) string {
	const format = "Three nodes get %s operations a second on %s keys, and each has room for %s. Redis is %v away.\n" +
		"Each library takes %d turns of %v. CPU times are per request, and include the generator.\n" +
		"[The method](README.md#a-long-tail-of-keys) describes the workload and its assumptions."
	return fmt.Sprintf(format, measure.Grouped(tailOperations), measure.Grouped(tailKeys), measure.Grouped(tailHotKeys),
		shopRoundTrip, turns, tailPeriod)
}

func (s tailScenario) columns() []rateColumn {
	missesPer100Draws := func(r rateResult) float64 { return 100 * r.LocalMisses / r.Requests / float64(s.shape.draws) }
	return slices.Concat(rateColumns, []rateColumn{
		{"local misses/100 draws", 1, missesPer100Draws},
		{"commands/request", 1, func(r rateResult) float64 { return r.Commands / r.Requests }},
	})
}

// ratioRow names the row that compares a library's CPU time with that of plain cache-aside.
func (s tailScenario) ratioRow(library string) string {
	return fmt.Sprintf("service's CPU with %s, against %s, %v", library, plainName, s)
}

// addTo adds the scenario's table, the ratios of CPU time, and a failed requirement for each shortfall.
func (s tailScenario) addTo(r *report, results []rateResults) {
	plain := results[len(results)-1]
	for i, c := range tailContenders {
		if c.id != plainID {
			r.rows = append(r.rows, row{what: s.ratioRow(c.name), figure: results[i].cpuAgainst(plain).asRatio()})
		}
		results[i].requireNoShortfall(r, fmt.Sprintf("%s, %v", c.name, s))
	}
	r.details = append(r.details, rateTable(s.String(), tailContenders, s.columns(), results))
}
