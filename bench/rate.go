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
	field, err := startRateField(rateContenders, func(id string) string { return rateVariable + "=" + id })
	if err != nil {
		return r, err
	}
	defer field.stop()
	turns := rateTurnsFor(rounds)
	r.intro = rateIntro(turns)
	for _, s := range rateScenarios {
		results, err := field.takeTurns(rateSuite, float64(s), turns)
		if err != nil {
			return r, err
		}
		s.addTo(&r, results)
	}
	return r, nil
}

// rateTurnsFor returns the number of turns that count.
func rateTurnsFor(rounds int) int { return (rounds + 2) / 3 }

// A rateField is some contenders and their processes.
type rateField struct {
	contenders []rateContender
	processes  []*rateProcess
}

// startRateField starts the process of each contender, with the environment variable for its id.
func startRateField(contenders []rateContender, variable func(id string) string) (*rateField, error) {
	if *cellsFlag != "" || *baselineFlag != "" {
		return nil, errors.New("this suite runs all contenders of this build: leave out -cells and -baseline")
	}
	if *profilesFlag != "" {
		if err := os.MkdirAll(*profilesFlag, 0o755); err != nil {
			return nil, err
		}
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	f := &rateField{contenders: contenders}
	for _, c := range contenders {
		p, err := startProcess[rateTurn, rateResult](program, variable(c.id))
		if err != nil {
			f.stop()
			return nil, err
		}
		f.processes = append(f.processes, p)
	}
	return f, nil
}

func (f *rateField) stop() {
	for _, p := range f.processes {
		p.stop()
	}
}

// takeTurns lets the contenders take turns with the same requests, and returns the results of each. The seeds are 0 to
// turns, and the turn with seed 0 does not count. The label is part of each profile's name.
func (f *rateField) takeTurns(label string, writes float64, turns int) ([]rateResults, error) {
	results := make([]rateResults, len(f.processes))
	for round := range 1 + turns {
		prepares := round == 0
		for _, i := range turnOrder(len(f.processes), round) {
			c := f.contenders[i]
			turn := rateTurn{Seed: uint64(round), Period: c.period, Writes: writes}
			turn.Profile = shopCell{label: c.id}.profile(fmt.Sprint(label, "_", writes), round)
			if prepares {
				turn.Period = briefPeriod
			}
			result, err := f.processes[i].round(turn)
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
