package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

func rateIntro(turns int) string {
	const format = "The guide's service gets %s requests a second, and encodes its answers. Redis is %v away.\n" +
		"Each library takes %d turns of %v. CPU times are per request, and latencies count from its planned start.\n" +
		"Every row includes the cost of the generator. [The method](README.md#a-fixed-rate) defines the columns."
	return fmt.Sprintf(format, measure.Grouped(fixedRate), shopRoundTrip, turns, ratePeriod)
}

// A rateColumn is a figure of each turn.
type rateColumn struct {
	title    string
	decimals int
	of       func(rateResult) float64
}

var rateColumns = []rateColumn{
	{serviceCPUColumn, 0, rateResult.serviceMicros},
	{"Redis's CPU, µs", 0, func(r rateResult) float64 { return micros(r.RedisCPU) / r.Requests }},
	{"p50, µs", 0, func(r rateResult) float64 { return micros(r.P50) }},
	{"p99, ms", 1, func(r rateResult) float64 { return micros(r.P99) / 1000 }},
	{"queries/1,000 requests", 0, func(r rateResult) float64 { return 1000 * r.Queries / r.Requests }},
}

func (r rateResult) serviceMicros() float64 { return micros(r.ServiceCPU) / r.Requests }

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

const (
	serviceCPUColumn = "service's CPU, µs"
	shortfallColumn  = "shortfall"
	noShortfall      = "none"
)

// rateResults are the turns of one contender in one scenario.
type rateResults []rateResult

// shortfall says whether the contender has fallen behind the rate, or has failed requests.
func (all rateResults) shortfall() string {
	behind, failures := 0, 0.0
	for _, r := range all {
		failures += r.Failures
		if !r.KeptRate {
			behind++
		}
	}
	var faults []string
	if behind > 0 {
		faults = append(faults, fmt.Sprintf("fell behind in %d of %d turns", behind, len(all)))
	}
	if failures > 0 {
		faults = append(faults, "failed requests: "+measure.Grouped(failures))
	}
	if len(faults) == 0 {
		return noShortfall
	}
	return strings.Join(faults, "; ")
}

// requireNoShortfall adds a failed requirement if the turns have a shortfall.
func (all rateResults) requireNoShortfall(r *report, what string) {
	if shortfall := all.shortfall(); shortfall != noShortfall {
		r.rows = append(r.rows, row{what: what, figure: shortfall})
		r.rows = append(r.rows, required("no shortfall", false))
	}
}

// cpuAgainst divides the service's CPU time in each turn by that of another contender.
func (all rateResults) cpuAgainst(other rateResults) spread {
	return pairedSpread(lists.Map(all, rateResult.serviceMicros), lists.Map(other, rateResult.serviceMicros))
}

// rateTable has a row for each contender, with the columns and the shortfall.
func rateTable(name string, contenders []rateContender, columns []rateColumn, results []rateResults) table {
	titles := lists.Map(columns, func(c rateColumn) string { return c.title })
	t := table{slices.Concat([]string{name}, titles, []string{shortfallColumn})}
	for i, c := range contenders {
		cells := []string{c.name}
		for _, column := range columns {
			cells = append(cells, spreadOf(lists.Map(results[i], column.of)).asNumber(column.decimals))
		}
		t = append(t, append(cells, results[i].shortfall()))
	}
	return t
}

// ratioRow names the row that compares a library's CPU time with that of nearcache.
func (s rateScenario) ratioRow(library string) string {
	return fmt.Sprintf("service's CPU with %s, against nearcache, %v", library, s)
}

// addTo adds the scenario's table, the ratios of CPU time, and a failed requirement for each shortfall.
func (s rateScenario) addTo(r *report, results []rateResults) {
	for i, c := range rateContenders {
		if i > 0 && c.id != generatorID {
			r.rows = append(r.rows, row{what: s.ratioRow(c.name), figure: results[i].cpuAgainst(results[0]).asRatio()})
		}
		results[i].requireNoShortfall(r, fmt.Sprintf("%s, %v", c.name, s))
	}
	r.details = append(r.details, rateTable(s.String(), rateContenders, rateColumns, results))
}
