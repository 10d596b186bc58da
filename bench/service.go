package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

var profilesFlag = flag.String("profiles", "", "bus, rate, service: a directory for the CPU profile of each round")

// A steadyScenario is a share of writes, and nearcache's targets.
type steadyScenario struct {
	writes float64
	lead   float64 // over rueidisaside's requests a second
	share  float64 // of the bare protocol's; 0 is none
}

var steadyScenarios = []steadyScenario{{0.001, 20, 0}, {0.01, 5, 0.6}}

func (s steadyScenario) String() string { return fmt.Sprintf("%g %% writes", 100*s.writes) }

// A coldScenario is a rate of batches, or the share of the CPU that they take together with their handler's work.
type coldScenario struct {
	rate     int
	cpu      float64
	runs     int
	required bool // every run must warm up
}

var coldScenarios = []coldScenario{
	{rate: 10_000, runs: 10},
	{rate: 500, runs: 2}, // two cores can decode every value that is read
	{cpu: 0.5, runs: 10, required: true},
	{cpu: 0.7, runs: 10},
}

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

func (c shopCell) isNearcache() bool { return c.id == shopLibraries[0].id }

func (c shopCell) startsCold() bool { return !c.fastJSON && c.id != bareID }

// once runs one turn in a new process.
func (c shopCell) once(turn shopTurn) (shopResult, error) {
	p, err := c.start()
	if err != nil {
		return shopResult{}, err
	}
	defer p.stop()
	result, err := p.round(turn)
	if err != nil {
		return result, fmt.Errorf("%s: %w", c.name, err)
	}
	return result, nil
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
	if slices.Contains(parts, "waiting") {
		if err := runWaiting(&r, lists.Filter(cells, shopCell.isNearcache), fifth(rounds)); err != nil {
			return r, err
		}
	}
	if slices.Contains(parts, "cold") {
		err = runCold(&r, lists.Filter(cells, shopCell.startsCold), rounds)
	}
	return r, err
}

// chooseShopCells applies -cells and -baseline. A baseline's nearcache is one more contender.
func chooseShopCells() (cells []shopCell, parts []string, err error) {
	parts = []string{"steady", "waiting", "cold"}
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
			for _, i := range turnOrder(len(cells), round) {
				c := cells[i]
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

// runInNewProcesses lets the cells take turns, and gives each run a new process.
func runInNewProcesses(cells []shopCell, runs int, scenario string, turn shopTurn) ([]shopResults, error) {
	results := make([]shopResults, len(cells))
	for run := range runs {
		for i, c := range cells {
			turn.Profile = c.profile(scenario, run)
			result, err := c.once(turn)
			if err != nil {
				return nil, err
			}
			results[i] = append(results[i], result)
		}
	}
	return results, nil
}

// runWaiting measures readers whose fetch ends before half their time, and readers that hedge.
func runWaiting(r *report, cells []shopCell, runs int) error {
	joining, err := runInNewProcesses(cells, runs, "joining", shopTurn{Delay: requestTimeout * 3 / 10})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(joining, func(all shopResults) bool { return all.summary().Queries > 0 }) {
		return errors.New("readers have hedged although they should only wait: run the suite on an idle machine")
	}
	hedging, err := runInNewProcesses(cells, runs, "hedging", shopTurn{Delay: requestTimeout * 3 / 4})
	if err != nil {
		return err
	}
	addWaiting(r, cells, joining, hedging)
	return nil
}

func runCold(r *report, all []shopCell, rounds int) error {
	for _, s := range coldScenarios {
		cells, name := all, fmt.Sprint("cold_", s.rate)
		if s.cpu > 0 { // the other libraries would get much lower rates
			cells, name = lists.Filter(all, shopCell.isNearcache), fmt.Sprint("cold_", s.cpu)
		}
		results, err := runInNewProcesses(cells, min(s.runs, rounds), name, shopTurn{Rate: s.rate, CPU: s.cpu})
		if err != nil {
			return err
		}
		s.addTo(r, cells, results)
	}
	return nil
}
