package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
)

const (
	turnsPerPair   = 10   // of each process, in each scenario
	baselineTarget = 0.95 // of the baseline's reads per second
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
	for _, baseline := range baselines {
		samples := make([][]float64, len(structScenarios))
		for range pairs {
			ratios, err := comparePair([2]string{program, baseline}, structScenarios)
			if err != nil {
				return r, fmt.Errorf("against %s: %w", baseline, err)
			}
			for i, ratio := range ratios {
				samples[i] = append(samples[i], ratio)
			}
		}
		for i, s := range structScenarios {
			mean, standardError := meanOf(samples[i])
			what := fmt.Sprintf("reads per second against %s, %v", filepath.Base(baseline), s)
			detail := fmt.Sprintf(" (%+.1f ± %.1f %%)", 100*(mean-1), 100*standardError)
			r.rows = append(r.rows, atLeast(what, mean, baselineTarget, detail))
		}
		reads, err := readsAgainst(program, baseline, pairs)
		if err != nil {
			return r, err
		}
		r.rows = append(r.rows, reads...)
	}
	return r, nil
}

// comparePair returns the first program's reads per second divided by the second's, for each scenario.
func comparePair(programs [2]string, scenarios []scenario) (ratios []float64, err error) {
	var pair [2]*process[writesTurn, float64]
	for i, program := range programs {
		if pair[i], err = startProcess[writesTurn, float64](program, writesVariable+"=1"); err != nil {
			return nil, err
		}
		defer pair[i].stop()
	}
	for _, s := range scenarios {
		var totals [2]float64
		for turn := range 1 + turnsPerPair {
			first := turn % 2
			for _, i := range [2]int{first, 1 - first} {
				rate, err := pair[i].round(writesTurn{Writes: s.writes, Delay: s.delay})
				if err != nil {
					return nil, err
				}
				if turn > 0 { // turn 0 prepares the caches
					totals[i] += rate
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
