package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The targets of the bus without the OpenTelemetry SDK.
const (
	busCPUTarget         = 1.3 // times bare rueidis
	busBytesTarget       = 1.4 // times bare rueidis, for large messages
	busAllocationsTarget = 30  // with one publisher
)

const smallMessage, largeMessage = 100, 10_000

var busScenarios = []busScenario{{1, smallMessage}, {64, smallMessage}, {1, largeMessage}, {64, largeMessage}}

// A busCell is a library in one build of this program.
type busCell struct {
	busLibrary
	program string
	label   string // begins the names of its profiles

	process *process[busTurn, busCost]
	rounds  []busCost // of the current scenario
}

// busMessages compares the bus with bare clients on Redis Pub/Sub: see bus_process.go.
func busMessages(_ context.Context, server *redistest.Server, rounds int) (r report, err error) {
	cells, err := busCells()
	if err != nil {
		return r, err
	}
	if *profilesFlag != "" {
		if err := os.MkdirAll(*profilesFlag, 0o755); err != nil {
			return r, err
		}
	}
	for _, c := range cells {
		if c.process, err = startProcess[busTurn, busCost](c.program, busVariable+"="+c.id+"@"+server.Addr()); err != nil {
			return r, err
		}
		defer c.process.stop()
	}
	r.intro = "Costs are for one message, its publisher and its three subscribers. They exclude Redis's own CPU time."
	for _, s := range busScenarios {
		if err := s.run(cells, rounds); err != nil {
			return r, err
		}
		s.addTo(&r, cells)
	}
	return r, nil
}

// busCells returns this build's libraries, and the bus of each baseline.
func busCells() (cells []*busCell, err error) {
	program, err := os.Executable()
	for _, l := range busLibraries {
		cells = append(cells, &busCell{busLibrary: l, program: program, label: l.id})
	}
	for _, baseline := range listed(*baselineFlag) {
		build := filepath.Base(baseline)
		for _, l := range []busLibrary{plainBus, tracedBus} {
			l.name += ", " + build
			cells = append(cells, &busCell{busLibrary: l, program: baseline, label: build + "-" + l.id})
		}
	}
	return cells, err
}

// run lets the cells take turns.
func (s busScenario) run(cells []*busCell, rounds int) error {
	for round := range 1 + rounds {
		for _, c := range cells {
			turn := busTurn{Scenario: s}
			if *profilesFlag != "" {
				name := fmt.Sprintf("%s_%d_%d_%d.pprof", c.label, s.Bytes, s.Publishers, round)
				turn.Profile = filepath.Join(*profilesFlag, name)
			}
			cost, err := c.process.round(turn)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			if round == 0 { // it opens the connections and grows the buffers
				c.rounds = nil
			} else {
				c.rounds = append(c.rounds, cost)
			}
		}
	}
	return nil
}

func (s busScenario) String() string {
	size := fmt.Sprintf("%d B", s.Bytes)
	if s.Bytes >= 1000 {
		size = fmt.Sprintf("%d KB", s.Bytes/1000)
	}
	if s.Publishers == 1 {
		return size + ", one publisher"
	}
	return fmt.Sprintf("%s, %d publishers", size, s.Publishers)
}

func (s busScenario) addTo(r *report, cells []*busCell) {
	cellOf := func(l busLibrary) *busCell {
		return cells[slices.IndexFunc(cells, func(c *busCell) bool { return c.label == l.id })]
	}
	bus, bare := cellOf(plainBus), cellOf(bareRueidis)
	rate := func(c busCost) float64 { return c.Rate }
	cpu := func(c busCost) float64 { return c.Microseconds }
	allocations := func(c busCost) float64 { return c.Allocations }
	bytes := func(c busCost) float64 { return c.Bytes }

	r.rows = append(r.rows, atMost(s.String()+", CPU against bare rueidis", bus.against(bare, cpu), busCPUTarget, ""))
	if s.Bytes == largeMessage {
		r.rows = append(r.rows, atMost("  allocated bytes", bus.against(bare, bytes), busBytesTarget, ""))
	}
	if s.Publishers == 1 {
		own := bus.median(allocations)
		figure := fmt.Sprintf("%.0f (rueidis: %.0f)", own, bare.median(allocations))
		r.rows = append(r.rows, row{"  allocations", figure, fmt.Sprint("≤ ", busAllocationsTarget), own <= busAllocationsTarget})
	}

	t := table{{s.String(), "messages/s", "CPU", "CPU against rueidis", "allocations", "allocated bytes"}}
	for _, c := range cells {
		t = append(t, []string{
			c.name,
			fmt.Sprintf("%.0f", c.median(rate)),
			fmt.Sprintf("%.1f µs", c.median(cpu)),
			fmt.Sprintf("%.2f×", c.against(bare, cpu)),
			fmt.Sprintf("%.1f", c.median(allocations)),
			fmt.Sprintf("%.0f", c.median(bytes)),
		})
	}
	r.details = append(r.details, t)
}

func (c *busCell) median(figure func(busCost) float64) float64 {
	return median(lists.Map(c.rounds, figure))
}

// against returns the median of the rounds' ratios.
func (c *busCell) against(other *busCell, figure func(busCost) float64) float64 {
	ratios := make([]float64, len(c.rounds))
	for i := range ratios {
		ratios[i] = figure(c.rounds[i]) / figure(other.rounds[i])
	}
	return median(ratios)
}
