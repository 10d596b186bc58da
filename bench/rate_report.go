package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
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
	{"service's CPU, µs", 0, rateResult.serviceMicros},
	{"Redis's CPU, µs", 0, func(r rateResult) float64 { return micros(r.RedisCPU) / r.Requests }},
	{"p50, µs", 0, func(r rateResult) float64 { return micros(r.P50) }},
	{"p99, ms", 1, func(r rateResult) float64 { return micros(r.P99) / 1000 }},
	{"queries/1,000 requests", 0, func(r rateResult) float64 { return 1000 * r.Queries / r.Requests }},
}

func rateTitles() []string {
	return lists.Map(rateColumns, func(c rateColumn) string { return c.title })
}

func (r rateResult) serviceMicros() float64 { return micros(r.ServiceCPU) / r.Requests }

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

const (
	shortfallColumn = "shortfall"
	noShortfall     = "none"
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

// addTo adds the scenario's table, the ratios of CPU time, and a failed requirement for each shortfall.
func (s rateScenario) addTo(r *report, results []rateResults) {
	t := table{slices.Concat([]string{s.String()}, rateTitles(), []string{shortfallColumn})}
	own := lists.Map(results[0], rateResult.serviceMicros)
	for i, c := range rateContenders {
		cells := []string{c.name}
		for _, column := range rateColumns {
			cells = append(cells, spreadOf(lists.Map(results[i], column.of)).asNumber(column.decimals))
		}
		shortfall := results[i].shortfall()
		t = append(t, append(cells, shortfall))

		if i > 0 && c.id != generatorID {
			against := pairedSpread(lists.Map(results[i], rateResult.serviceMicros), own)
			what := fmt.Sprintf("service's CPU with %s, against nearcache, %v", c.name, s)
			r.rows = append(r.rows, row{what: what, figure: against.asRatio()})
		}
		if shortfall != noShortfall {
			r.rows = append(r.rows, row{what: fmt.Sprintf("%s, %v", c.name, s), figure: shortfall})
			r.rows = append(r.rows, required("no shortfall", false))
		}
	}
	r.details = append(r.details, t)
}
