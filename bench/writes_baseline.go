package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/go-nearcache/nearcache/internal/lists"
)

const (
	turnsPerPair   = 10   // of each process, in each scenario
	baselineTarget = 0.95 // of the baseline's rate
)

// writesAgainst compares nearcache with that of other builds. One process can be a few percent faster than another of
// the same build for its whole life. So each sample comes from a new pair of processes.
func writesAgainst(baselines []string, pairs int) (r report, err error) {
	if pairs < 2 {
		return r, fmt.Errorf("-rounds is %d: a standard error needs at least 2", pairs)
	}
	program, err := os.Executable()
	if err != nil {
		return r, err
	}
	comparisons := []func(program, baseline string, pairs int) ([]row, error){
		writeThroughput().against, serviceThroughput().against, readsAgainst,
	}
	for _, baseline := range baselines {
		for _, against := range comparisons {
			rows, err := against(program, baseline, pairs)
			if err != nil {
				return r, err
			}
			r.rows = append(r.rows, rows...)
		}
	}
	return r, nil
}

// A throughput is a workload whose rate two builds compare.
type throughput[Turn, Result any] struct {
	unit      string
	variable  string // see startProcess
	scenarios []string
	turns     []Turn // one for each scenario
	rate      func(Result) float64
}

func writeThroughput() throughput[writesTurn, float64] {
	return throughput[writesTurn, float64]{
		unit:      "reads per second",
		variable:  writesVariable + "=1",
		scenarios: lists.Map(structScenarios, scenario.String),
		turns:     lists.Map(structScenarios, func(s scenario) writesTurn { return writesTurn{s.writes, s.delay} }),
		rate:      func(rate float64) float64 { return rate },
	}
}

func serviceThroughput() throughput[shopTurn, shopResult] {
	return throughput[shopTurn, shopResult]{
		unit:      "the service's requests per second",
		variable:  shopVariable + "=" + shopLibraries[0].id,
		scenarios: lists.Map(steadyScenarios, steadyScenario.String),
		turns:     lists.Map(steadyScenarios, func(s steadyScenario) shopTurn { return shopTurn{Writes: s.writes} }),
		rate:      shopResult.rate,
	}
}

func (t throughput[Turn, Result]) against(program, baseline string, pairs int) (rows []row, err error) {
	samples := make([][]float64, len(t.scenarios))
	for range pairs {
		ratios, err := t.comparePair([2]string{program, baseline})
		if err != nil {
			return nil, fmt.Errorf("against %s: %w", baseline, err)
		}
		for i, ratio := range ratios {
			samples[i] = append(samples[i], ratio)
		}
	}
	for i, s := range t.scenarios {
		mean, standardError := meanOf(samples[i])
		what := fmt.Sprintf("%s against %s, %s", t.unit, filepath.Base(baseline), s)
		detail := fmt.Sprintf(" (%+.1f ± %.1f %%)", 100*(mean-1), 100*standardError)
		rows = append(rows, atLeast(what, mean, baselineTarget, detail))
	}
	return rows, nil
}

// comparePair returns the first program's rate divided by the second's, for each scenario.
func (t throughput[Turn, Result]) comparePair(programs [2]string) (ratios []float64, err error) {
	var pair [2]*process[Turn, Result]
	for i, program := range programs {
		if pair[i], err = startProcess[Turn, Result](program, t.variable); err != nil {
			return nil, err
		}
		defer pair[i].stop()
	}
	for _, request := range t.turns {
		var totals [2]float64
		for turn := range 1 + turnsPerPair {
			first := turn % 2
			for _, i := range [2]int{first, 1 - first} {
				result, err := pair[i].round(request)
				if err != nil {
					return nil, err
				}
				if turn > 0 { // turn 0 prepares the caches
					totals[i] += t.rate(result)
				}
			}
		}
		ratios = append(ratios, totals[0]/totals[1])
	}
	return ratios, nil
}

func meanOf(samples []float64) (mean, standardError float64) {
	n, squares := float64(len(samples)), 0.0
	for _, sample := range samples {
		mean += sample / n
	}
	for _, sample := range samples {
		squares += (sample - mean) * (sample - mean)
	}
	return mean, math.Sqrt(squares / (n - 1) / n)
}
