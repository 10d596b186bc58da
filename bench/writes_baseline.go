package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/go-nearcache/nearcache/internal/base/lists"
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
		writeThroughput(structScenarios).against, serviceThroughput().against, readsAgainst,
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
	result    func(Result) turnResult
}

// A side is a contender of a throughput, in one build of this program.
type side struct {
	name, program string
	id            string // the value of the throughput's variable
}

func writeThroughput(scenarios []scenario) throughput[writesTurn, turnResult] {
	return throughput[writesTurn, turnResult]{
		unit:      "reads per second",
		variable:  writesVariable,
		scenarios: lists.Map(scenarios, scenario.String),
		turns:     lists.Map(scenarios, func(s scenario) writesTurn { return writesTurn{s.writes, s.delay} }),
		result:    func(r turnResult) turnResult { return r },
	}
}

func serviceThroughput() throughput[shopTurn, shopResult] {
	return throughput[shopTurn, shopResult]{
		unit:      "the service's requests per second",
		variable:  shopVariable,
		scenarios: lists.Map(steadyScenarios, steadyScenario.String),
		turns:     lists.Map(steadyScenarios, func(s steadyScenario) shopTurn { return shopTurn{Writes: s.writes} }),
		result:    shopResult.asTurn,
	}
}

func (t throughput[Turn, Result]) against(program, baseline string, pairs int) (rows []row, err error) {
	samples := make([][]float64, len(t.scenarios))
	for range pairs {
		ratios, err := t.comparePair(program, baseline)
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

// comparePair returns the rate of the program's nearcache divided by the baseline's, for each scenario.
func (t throughput[Turn, Result]) comparePair(program, baseline string) (ratios []float64, err error) {
	sides := []side{{"this build", program, nearName}, {"the baseline", baseline, nearName}}
	results := t.noTurns(sides)
	if err := t.takeTurns(sides, turnsPerPair, results); err != nil {
		return nil, err
	}
	for _, pair := range results {
		own, _ := meanOf(pair[0].rates())
		other, _ := meanOf(pair[1].rates())
		ratios = append(ratios, own/other)
	}
	return ratios, nil
}

// noTurns returns an entrant for each scenario and side.
func (t throughput[Turn, Result]) noTurns(sides []side) [][]entrant {
	return lists.Map(t.scenarios, func(string) []entrant {
		return lists.Map(sides, func(s side) entrant { return entrant{name: s.name} })
	})
}

// takeTurns starts a process for each side, and adds n of its turns to its entrant in each scenario.
func (t throughput[Turn, Result]) takeTurns(sides []side, n int, results [][]entrant) (err error) {
	processes := make([]*process[Turn, Result], len(sides))
	for i, s := range sides {
		if processes[i], err = startProcess[Turn, Result](s.program, t.variable+"="+s.id); err != nil {
			return err
		}
		defer processes[i].stop()
	}
	for scenario, request := range t.turns {
		for turn := range 1 + n {
			for _, i := range turnOrder(len(sides), turn) {
				result, err := processes[i].round(request)
				if err != nil {
					return fmt.Errorf("%s: %w", sides[i].name, err)
				}
				if turn > 0 { // turn 0 prepares the caches
					e := &results[scenario][i]
					e.turns = append(e.turns, t.result(result))
				}
			}
		}
	}
	return nil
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
