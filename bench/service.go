package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

var profilesFlag = flag.String("profiles", "", "bus, service: a directory for the CPU profile of each round")

// A steadyScenario is a share of writes, and nearcache's target as a multiple of rueidisaside's requests a second.
type steadyScenario struct{ writes, lead float64 }

var steadyScenarios = []steadyScenario{{0.001, 20}, {0.01, 5}}

func (s steadyScenario) String() string { return fmt.Sprintf("%g %% writes", 100*s.writes) }

// A coldScenario is a rate of batches. At the lower rate, two cores can decode every value that is read.
type coldScenario struct{ rate, runs int }

var coldScenarios = []coldScenario{{10_000, 10}, {500, 2}}

const warmUpTarget = time.Second

// A shopCell is a library in one build of this program.
type shopCell struct {
	shopLibrary
	program string
	label   string // begins the names of its profiles
}

type shopProcess = process[shopTurn, shopResult]

func (c shopCell) start() (*shopProcess, error) {
	return startProcess[shopTurn, shopResult](c.program, shopVariable+"="+c.id)
}

// profile returns the file for the CPU profile of a round, or "".
func (c shopCell) profile(scenario string, round int) string {
	if *profilesFlag == "" {
		return ""
	}
	return filepath.Join(*profilesFlag, fmt.Sprintf("%s_%s_%d.pprof", c.label, scenario, round))
}

// guideService compares libraries in the service of docs/guide.md: see shop.go.
func guideService(_ context.Context, _ *redistest.Server, rounds int) (r report, err error) {
	cells, parts, err := chooseShopCells()
	if err != nil {
		return r, err
	}
	if *profilesFlag != "" {
		if err := os.MkdirAll(*profilesFlag, 0o755); err != nil {
			return r, err
		}
	}
	r.intro = serviceIntro
	if slices.Contains(parts, "steady") {
		if err := runSteady(&r, cells, rounds); err != nil {
			return r, err
		}
	}
	if slices.Contains(parts, "cold") {
		err = runCold(&r, lists.Filter(cells, func(c shopCell) bool { return !c.fastJSON }), rounds)
	}
	return r, err
}

// chooseShopCells applies -cells and -baseline. A baseline's nearcache is one more contender.
func chooseShopCells() (cells []shopCell, parts []string, err error) {
	parts = []string{"steady", "cold"}
	ids := lists.Map(shopLibraries, func(l shopLibrary) string { return l.id })
	words, known := listed(*cellsFlag), slices.Concat(parts, ids)
	for _, word := range words {
		if !slices.Contains(known, word) {
			return nil, nil, fmt.Errorf("-cells has %q: choose from %s", word, strings.Join(known, ","))
		}
	}
	namedOrAll := func(all []string) []string {
		if named := lists.Filter(all, func(s string) bool { return slices.Contains(words, s) }); len(named) > 0 {
			return named
		}
		return all
	}
	program, err := os.Executable()
	for i, l := range shopLibraries {
		if i == 0 || slices.Contains(namedOrAll(ids), l.id) {
			cells = append(cells, shopCell{l, program, l.id})
		}
	}
	for _, baseline := range listed(*baselineFlag) {
		c := shopCell{shopLibraries[0], baseline, filepath.Base(baseline)}
		c.name += " of " + c.label
		cells = append(cells, c)
	}
	return cells, namedOrAll(parts), err
}

// runSteady gives each cell a process, and lets them take turns.
func runSteady(r *report, cells []shopCell, rounds int) (err error) {
	processes := make([]*shopProcess, len(cells))
	for i, c := range cells {
		if processes[i], err = c.start(); err != nil {
			return err
		}
		defer processes[i].stop()
	}
	for _, s := range steadyScenarios {
		results := make([]shopResults, len(cells))
		for round := range 1 + rounds {
			for i, c := range cells {
				turn := shopTurn{Writes: s.writes, Profile: c.profile(fmt.Sprint("steady_", s.writes), round)}
				result, err := processes[i].round(turn)
				if err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
				if round > 0 { // round 0 prepares the caches
					results[i] = append(results[i], result)
				}
			}
		}
		s.addTo(r, cells, results)
	}
	return nil
}

// runCold gives each run a new process.
func runCold(r *report, cells []shopCell, rounds int) error {
	for _, s := range coldScenarios {
		results := make([]shopResults, len(cells))
		for run := range min(s.runs, rounds) {
			for i, c := range cells {
				p, err := c.start()
				if err != nil {
					return err
				}
				result, err := p.round(shopTurn{Rate: s.rate, Profile: c.profile(fmt.Sprint("cold_", s.rate), run)})
				p.stop()
				if err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
				results[i] = append(results[i], result)
			}
		}
		s.addTo(r, cells, results)
	}
	return nil
}
