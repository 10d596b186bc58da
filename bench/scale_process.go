package main

import (
	"context"
	"runtime"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// cellVariable is the environment variable that makes this program a fleetProcess. Its value names a cell.
const cellVariable = "NEARCACHE_BENCH_CELL"

// A fleetProcess runs one liveFleet. It gets the number of a round, and replies with the round's usage.
type fleetProcess = process[int, usage]

func startFleet(program string, g scaleGroup, strategyID string) (*fleetProcess, error) {
	cell := strings.Join([]string{g.traffic.name, strconv.Itoa(g.nodes), strategyID}, ",")
	return startProcess[int, usage](program, cellVariable+"="+cell)
}

// serveFleet is the main function of a fleetProcess.
func serveFleet(ctx context.Context, cell string) error {
	chosen, err := chooseCells(cell)
	if err != nil {
		return err
	}
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	fleet := &liveFleet{traffic: chosen.traffics[0], server: server, source: new(source)}
	defer fleet.close()
	if err := fleet.open(ctx, chosen.strategies[0], chosen.sizes[0]); err != nil {
		return err
	}
	if err := fleet.warm(ctx); err != nil {
		return err
	}
	runtime.GC()
	return serveRounds(func(number int) (usage, error) { return fleet.round(ctx, number) })
}
