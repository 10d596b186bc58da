package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const turnsPerShare = 5 // of each process, in each scenario

// sharesAgainst compares this build and the baselines with the bare protocol, on loopback and as the guide's service.
// Each round has new processes, as in writesAgainst.
func sharesAgainst(baselines []string, rounds int) (r report, err error) {
	program, err := os.Executable()
	if err != nil {
		return r, err
	}
	builds := []side{{nearName, program, nearName}}
	for _, baseline := range baselines {
		builds = append(builds, side{nearName + " of " + filepath.Base(baseline), baseline, nearName})
	}

	loopback := lists.Filter(structScenarios, scenario.onLoopback)
	sides := slices.Concat(builds, []side{{asideName, program, asideName}, {bareName, program, bareName}})
	results, err := writeThroughput(loopback).pool(sides, rounds)
	if err != nil {
		return r, err
	}
	for i, s := range loopback {
		r.addComparison(s.String(), s.share, results[i])
	}

	sides = slices.Concat(builds, []side{{bareName, program, bareID}})
	results, err = serviceThroughput().pool(sides, rounds)
	if err != nil {
		return r, err
	}
	for i, s := range steadyScenarios {
		r.addComparison(fmt.Sprint("the service, ", s), s.share, results[i])
	}
	return r, nil
}

// pool returns the turns of all rounds, by scenario and side.
func (t throughput[Turn, Result]) pool(sides []side, rounds int) ([][]entrant, error) {
	all := t.noTurns(sides)
	for range rounds {
		if err := t.takeTurns(sides, turnsPerShare, all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// addComparison reports on entrants that begin with nearcache, and end with the bare protocol.
func (r *report) addComparison(scenario string, share float64, entrants []entrant) {
	caches, limit := entrants[:len(entrants)-1], entrants[len(entrants)-1]
	r.addShare(scenario, share, limit, caches...)
	r.rows = append(r.rows, row{what: "  its rate", figure: spreadOf(caches[0].rates()).asRate()})
	for _, other := range caches[1:] {
		r.rows = append(r.rows, row{what: "  against " + other.name, figure: caches[0].against(other).asRatio()})
	}
}
