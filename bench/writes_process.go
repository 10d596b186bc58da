package main

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// writesVariable is the environment variable that makes this program call serveWrites.
const writesVariable = "NEARCACHE_BENCH_WRITES"

// serveWrites runs rounds of the write workload on nearcache. It gets the share of writes, and replies with the reads
// per second. scripts/bench-against copies this file and process.go into older commits.
func serveWrites(ctx context.Context) error {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	v, err := openService(ctx, strategiesFor(structRows)[0], server, new(network), "row0:")
	if err != nil {
		return err
	}
	defer v.close()
	rows := drawRows()
	return serveRounds(func(writes float64) (float64, error) {
		if err := v.prepare(ctx, writes); err != nil {
			return 0, err
		}
		var t tally
		if err := v.round(ctx, server, rows, writes, &t); err != nil {
			return 0, err
		}
		return t.rate(), nil
	})
}
