package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const rateSuite = "rate"

const (
	// ratePeriod is long, because a median of short turns would leave out the garbage collections.
	ratePeriod = 3 * time.Second
	// briefPeriod is the turn of the generator alone, and each contender's first turn, which does not count.
	briefPeriod = time.Second / 2
)

// A rateScenario is a share of writes.
type rateScenario float64

var rateScenarios = []rateScenario{0.01, 0.1}

func (s rateScenario) String() string { return fmt.Sprintf("%g %% writes", 100*float64(s)) }

// A rateContender runs in its own process.
type rateContender struct {
	id, name string
	period   time.Duration // of a turn
}

// rateContenders begins with nearcache, with which the others are compared.
var rateContenders = []rateContender{
	{"nearcache", nearName, ratePeriod},
	{"aside", asideName, ratePeriod},
	{"plain", plainName, ratePeriod},
	{bareID, bareName, ratePeriod},
	{generatorID, "the generator alone", briefPeriod},
}

type rateProcess = process[rateTurn, rateResult]

// serviceAtFixedRate measures what the service of docs/guide.md pays for requests that arrive at a given rate.
func serviceAtFixedRate(_ context.Context, _ *redistest.Server, rounds int) (r report, err error) {
	if *cellsFlag != "" || *baselineFlag != "" {
		return r, errors.New("this suite runs all contenders of this build: leave out -cells and -baseline")
	}
	if *profilesFlag != "" {
		if err := os.MkdirAll(*profilesFlag, 0o755); err != nil {
			return r, err
		}
	}
	program, err := os.Executable()
	if err != nil {
		return r, err
	}
	processes := make([]*rateProcess, len(rateContenders))
	for i, c := range rateContenders {
		processes[i], err = startProcess[rateTurn, rateResult](program, rateVariable+"="+c.id)
		if err != nil {
			return r, err
		}
		defer processes[i].stop()
	}
	turns := (rounds + 2) / 3
	r.intro = rateIntro(turns)
	for _, s := range rateScenarios {
		results, err := s.run(processes, turns)
		if err != nil {
			return r, err
		}
		s.addTo(&r, results)
	}
	return r, nil
}

// run lets the contenders take turns with the same requests, and returns the results of each.
func (s rateScenario) run(processes []*rateProcess, turns int) ([]rateResults, error) {
	results := make([]rateResults, len(processes))
	for round := range 1 + turns {
		prepares := round == 0
		for _, i := range turnOrder(len(processes), round) {
			c := rateContenders[i]
			turn := rateTurn{Seed: uint64(round), Period: c.period, Writes: float64(s)}
			turn.Profile = shopCell{label: c.id}.profile(fmt.Sprint("rate_", turn.Writes), round)
			if prepares {
				turn.Period = briefPeriod
			}
			result, err := processes[i].round(turn)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
			if !prepares {
				results[i] = append(results[i], result)
			}
		}
	}
	return results, nil
}
