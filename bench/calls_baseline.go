package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// callsVariable is the environment variable that makes this program call serveCalls.
const callsVariable = "NEARCACHE_BENCH_CALLS"

// callTurns is the number of turns of each process, in each call.
const callTurns = 4

// serveCalls runs nearcache's turns of the suite calls. It gets a call's name, and replies with the cost of a turn.
func serveCalls(ctx context.Context) error {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	return withCallBench(ctx, server, func(b *callBench) error {
		calls := b.typedCalls()
		return serveRounds(func(name string) (turnCost, error) {
			i := slices.IndexFunc(calls, func(c comparedCall) bool { return c.name == name })
			if i < 0 {
				return turnCost{}, fmt.Errorf("there is no call %q", name)
			}
			return b.turn(ctx, calls[i], b.nearSide(calls[i]))
		})
	})
}

// costRatios has the costs of a call's turns in this build, each divided by that of the baseline's turn beside it.
type costRatios struct{ cpu, allocations []float64 }

// callsAgainst compares calls with those of other builds. Each round has a new pair of processes, as in writesAgainst.
func callsAgainst(baselines []string, calls []comparedCall, rounds int) (rows []row, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	for _, baseline := range baselines {
		ratios := make([]costRatios, len(calls))
		for range rounds {
			if err := sampleCalls([2]string{program, baseline}, calls, ratios); err != nil {
				return nil, fmt.Errorf("against %s: %w", baseline, err)
			}
		}
		for i, c := range calls {
			what := fmt.Sprintf("%s, CPU time against %s", c.name, filepath.Base(baseline))
			rows = append(rows,
				spreadOf(ratios[i].cpu).atMost(what, 1.05),
				spreadOf(ratios[i].allocations).atMost("  allocations", 1.05))
		}
	}
	return rows, nil
}

// sampleCalls starts both programs, and adds their turns to the ratios of each call.
func sampleCalls(programs [2]string, calls []comparedCall, ratios []costRatios) (err error) {
	var pair [2]*process[string, turnCost]
	for i, program := range programs {
		if pair[i], err = startProcess[string, turnCost](program, callsVariable+"=1"); err != nil {
			return err
		}
		defer pair[i].stop()
	}
	for n, c := range calls {
		for turn := range 1 + callTurns {
			var costs [2]turnCost
			for _, i := range turnOrder(len(pair), turn) {
				if costs[i], err = pair[i].round(c.name); err != nil {
					return fmt.Errorf("%s: %w", c.name, err)
				}
			}
			if r := &ratios[n]; turn > 0 { // turn 0 warms the process up
				r.cpu = append(r.cpu, float64(costs[0].CPU)/float64(costs[1].CPU))
				r.allocations = append(r.allocations, float64(costs[0].Allocations)/float64(costs[1].Allocations))
			}
		}
	}
	return nil
}
