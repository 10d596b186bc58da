package main

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// writesVariable is the environment variable that makes this program call serveWrites.
const writesVariable = "NEARCACHE_BENCH_WRITES"

// A writesTurn is the scenario of one round.
type writesTurn struct {
	Writes float64
	Delay  time.Duration
}

// serveWrites runs rounds of the write workload on nearcache, and replies with the reads per second.
func serveWrites(ctx context.Context) error {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	net := new(network)
	v, err := openService(ctx, strategiesFor(structRows)[0], server, net, "row0:")
	if err != nil {
		return err
	}
	defer v.close()
	rows := drawRows()
	return serveRounds(func(turn writesTurn) (float64, error) {
		if err := v.prepare(ctx, turn.Writes); err != nil {
			return 0, err
		}
		defer net.delay.Store(net.delay.Swap(int64(turn.Delay)))
		var t tally
		if err := v.round(ctx, server, rows, turn.Writes, &t); err != nil {
			return 0, err
		}
		return t.rate(), nil
	})
}
