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

// readsAgainst compares the time of reads and deletions with that of another build. Each sample comes from a new pair
// of processes, as in writesAgainst.
func readsAgainst(program, baseline string, pairs int) (rows []row, err error) {
	samples := make([][]float64, len(readSuites))
	for range pairs {
		ratios, err := compareReads([2]string{program, baseline})
		if err != nil {
			return nil, fmt.Errorf("against %s: %w", baseline, err)
		}
		for i, ratio := range ratios {
			samples[i] = append(samples[i], ratio)
		}
	}
	for i, suite := range readSuites {
		mean, standardError := meanOf(samples[i])
		what := fmt.Sprintf("time against %s, %s", filepath.Base(baseline), suite)
		detail := fmt.Sprintf(" (%+.1f ± %.1f %%)", 100*(mean-1), 100*standardError)
		rows = append(rows, atMost(what, mean, 1.05, detail))
	}
	return rows, nil
}

// compareReads returns the first program's time divided by the second's, for each of readSuites.
func compareReads(programs [2]string) (ratios []float64, err error) {
	var pair [2]*process[string, float64]
	for i, program := range programs {
		if pair[i], err = startProcess[string, float64](program, readsVariable+"=1"); err != nil {
			return nil, err
		}
		defer pair[i].stop()
	}
	for _, suite := range readSuites {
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
