package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

var (
	cellsFlag = flag.String("cells", "",
		"scale: the workloads, fleet sizes and strategies to run, such as B,100,keys,aside; also prints Redis's commandstats\n"+
			"service: the parts and libraries, such as steady,cold,nearcache,aside,plain,aside-goccy,bare\n"+
			"writes: bare compares only with the bare protocol, on loopback and as the service\n"+
			"build: the contenders and numbers of types, such as cache,sturdyc,1,5")
	baselineFlag = flag.String("baseline", "",
		"bus, calls, scale, service, writes: other builds of this program, separated by commas, to compare nearcache with")
)

const (
	scaleRound     = 750 * time.Millisecond // three heartbeats
	maxScaleRounds = 7
)

// scaleCells are all combinations of some workloads, fleet sizes and strategies.
type scaleCells struct {
	traffics   []traffic
	sizes      []int
	strategies []scaleStrategy
}

// listed splits the value of a flag at its commas.
func listed(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// chooseCells parses -cells. A dimension that the list does not name keeps all its values.
func chooseCells(list string) (c scaleCells, err error) {
	for _, word := range listed(list) {
		workload := slices.IndexFunc(traffics, func(t traffic) bool { return t.name == word })
		strategy := slices.IndexFunc(scaleStrategies, func(s scaleStrategy) bool { return s.id == word })
		nodes, _ := strconv.Atoi(word)
		switch {
		case workload >= 0:
			c.traffics = append(c.traffics, traffics[workload])
		case strategy >= 0:
			c.strategies = append(c.strategies, scaleStrategies[strategy])
		case nodes > 0:
			c.sizes = append(c.sizes, nodes)
		default:
			return c, fmt.Errorf("-cells: %q is unknown: use A, B, C, a fleet size, bcast, keys, aside, plain or goredis", word)
		}
	}
	if c.traffics == nil {
		c.traffics = traffics
	}
	if c.sizes == nil {
		c.sizes = []int{3, 30, 100}
	}
	if c.strategies == nil {
		c.strategies = scaleStrategies
	}
	return c, nil
}

// A scaleGroup is the cells of one workload and fleet size.
type scaleGroup struct {
	traffic traffic
	nodes   int
	cells   []*scaleCell
}

func (g scaleGroup) String() string { return fmt.Sprintf("%s, %d nodes", g.traffic.name, g.nodes) }

// A scaleCell is one strategy of a group.
type scaleCell struct {
	scaleStrategy
	program string // runs the fleet
	rounds  []usage
}

// scale measures what a fixed rate of requests costs Redis, as the fleet grows.
// Redis's CPU time follows its round trips and pushes, not its commands, so cheaper scripts gain little.
func scale(_ context.Context, _ *redistest.Server, rounds int) (report, error) {
	chosen, err := chooseCells(*cellsFlag)
	if err != nil {
		return report{}, err
	}
	program, err := os.Executable()
	if err != nil {
		return report{}, err
	}
	var groups []scaleGroup
	for _, t := range chosen.traffics {
		for _, nodes := range chosen.sizes {
			g := scaleGroup{t, nodes, newCells(chosen.strategies, program)}
			if err := g.measure(min(rounds, maxScaleRounds)); err != nil {
				return report{}, fmt.Errorf("%v: %w", g, err)
			}
			groups = append(groups, g)
		}
	}
	r := scaleReport(chosen.traffics, groups)
	if *cellsFlag != "" {
		for _, g := range groups {
			r.details = append(r.details, g.commandTable())
		}
		return r, nil
	}
	byTraffic := slices.Collect(slices.Chunk(groups, len(chosen.sizes)))
	r.chartFile, r.chart = "../docs/fleet-cost.svg", drawScaleChart(byTraffic)
	return r, nil
}

func newCells(strategies []scaleStrategy, program string) (cells []*scaleCell) {
	for _, s := range strategies {
		cells = append(cells, &scaleCell{scaleStrategy: s, program: program})
		if s.id != bcastID && s.id != keysID {
			continue
		}
		for _, baseline := range listed(*baselineFlag) {
			other := &scaleCell{scaleStrategy: s, program: baseline}
			other.name += " (" + filepath.Base(baseline) + ")"
			cells = append(cells, other)
		}
	}
	return cells
}

// measure starts the fleets, and lets them take turns. Round 0 opens connections and loads scripts, and does not count.
func (g scaleGroup) measure(rounds int) error {
	var fleets []*fleetProcess
	for _, c := range g.cells {
		fleet, err := startFleet(c.program, g, c.id)
		if err != nil {
			return err
		}
		defer fleet.stop()
		if _, err := fleet.round(0); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		fleets = append(fleets, fleet)
	}
	for round := 1; round <= rounds; round++ {
		for i, c := range g.cells {
			u, err := fleets[i].round(round)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			c.rounds = append(c.rounds, u)
		}
	}
	return nil
}
