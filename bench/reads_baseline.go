package main

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// readTurns is the number of turns of each process, in each suite. All turns together must not use up the keys of
// serveReads that miss.
const readTurns = 100

var readSuites = []string{"hit", "tagged hit", "getmany", "miss", "miss with a deadline", "cold load", "delete"}

// readsAgainst compares the time of reads and deletions with that of another build.
func readsAgainst(program, baseline string, pairs int) (rows []row, err error) {
	samples, err := sampleReads(program, baseline, readSuites, pairs)
	for i, ratios := range samples {
		what := fmt.Sprintf("time against %s, %s", filepath.Base(baseline), readSuites[i])
		rows = append(rows, meanAtMost(what, ratios, 1.05))
	}
	return rows, err
}

// meanAtMost returns the row for the mean of some ratios, with its standard error.
func meanAtMost(what string, ratios []float64, target float64) row {
	mean, standardError := meanOf(ratios)
	return atMost(what, mean, target, fmt.Sprintf(" (%+.1f ± %.1f %%)", 100*(mean-1), 100*standardError))
}

// sampleReads returns the results of compareReads by suite. Each sample comes from a new pair of processes, as in
// writesAgainst.
func sampleReads(program, baseline string, suites []string, pairs int) ([][]float64, error) {
	samples := make([][]float64, len(suites))
	for range pairs {
		ratios, err := compareReads([2]string{program, baseline}, suites)
		if err != nil {
			return nil, fmt.Errorf("against %s: %w", baseline, err)
		}
		for i, ratio := range ratios {
			samples[i] = append(samples[i], ratio)
		}
	}
	return samples, nil
}

// compareReads returns the first program's time divided by the second's, for some suites of serveReads.
func compareReads(programs [2]string, suites []string) (ratios []float64, err error) {
	var pair [2]*process[string, float64]
	for i, program := range programs {
		if pair[i], err = startProcess[string, float64](program, readsVariable+"=1"); err != nil {
			return nil, err
		}
		defer pair[i].stop()
	}
	for _, suite := range suites {
		turnOf := func(p *process[string, float64]) func() time.Duration {
			return func() time.Duration {
				nanoseconds, turnErr := p.round(suite)
				if turnErr != nil {
					err = turnErr
				}
				return time.Duration(1000 * nanoseconds) // in thousandths, so that a hit keeps its digits
			}
		}
		ratios = append(ratios, measure.Paired(readTurns, turnOf(pair[0]), turnOf(pair[1])))
	}
	return ratios, err
}
