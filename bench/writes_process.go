package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// writesVariable is the environment variable that makes this program call serveWrites. Its value is a strategy's name.
const writesVariable = "NEARCACHE_BENCH_WRITES"

// A writesTurn is the scenario of one round.
type writesTurn struct {
	Writes float64
	Delay  time.Duration
}

// serveWrites runs rounds of the write workload on one strategy.
func serveWrites(ctx context.Context) error {
	name, strategies := os.Getenv(writesVariable), strategiesFor(structRows)
	i := slices.IndexFunc(strategies, func(s strategy) bool { return s.name == name })
	if i < 0 {
		return fmt.Errorf("%s: there is no strategy %q", writesVariable, name)
	}
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	net := new(network)
	v, err := openService(ctx, strategies[i], server, net, "row0:")
	if err != nil {
		return err
	}
	defer v.close()
	rows := drawRows()
	return serveRounds(func(turn writesTurn) (turnResult, error) {
		if err := v.prepare(ctx, turn.Writes); err != nil {
			return turnResult{}, err
		}
		defer net.delay.Store(net.delay.Swap(int64(turn.Delay)))
		return v.turn(ctx, server, net, rows, turn.Writes, new(tally))
	})
}

// turn is round, and also returns the figures of that round alone.
func (v *service) turn(
	ctx context.Context, server *redistest.Server, net *network, rows []uint16, writes float64, t *tally,
) (turnResult, error) {
	commits, commands, before := t.commits, t.commands, activitySoFar(net)
	if err := v.round(ctx, server, rows, writes, t); err != nil {
		return turnResult{}, err
	}
	return turnResult{
		Rate:     t.readsPerSecond[len(t.readsPerSecond)-1],
		Commits:  float64(t.commits - commits),
		Commands: float64(t.commands - commands),
		Activity: activitySince(net, before),
	}, nil
}
