package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// readsVariable is the environment variable that makes this program call serveReads.
const readsVariable = "NEARCACHE_BENCH_READS"

// serveTurns is the main function of a process that takes turns with another build. scripts/bench-against copies this
// file, writes_process.go and process.go into older commits.
func serveTurns(ctx context.Context) error {
	if os.Getenv(readsVariable) != "" {
		return serveReads(ctx)
	}
	return serveWrites(ctx)
}

// serveReads runs turns of the reads that the suites hit, getmany and miss measure. It gets the name of a suite, and
// replies with the nanoseconds of one read.
func serveReads(ctx context.Context) error {
	const hot, cold = 1024, 1 << 16
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	data, err := bare(server)
	if err != nil {
		return err
	}
	defer data.Close()
	if _, err := seed(ctx, data, hot+cold); err != nil {
		return err
	}
	client, cache, err := open(ctx, server, 256<<20, nearcache.Config[string]{Codec: nearcache.String()})
	if err != nil {
		return err
	}
	defer client.Close(ctx)
	if err := warm(ctx, client, cache, hot); err != nil {
		return err
	}
	ids := make([]string, hot+cold)
	for i := range ids {
		ids[i] = id(i)
	}
	unread := ids[hot:]
	takeUnread := func(n int) (taken []string) {
		taken, unread = unread[:n], unread[n:]
		return taken
	}
	batch := append([]string(nil), ids[:100]...)

	return serveRounds(func(suite string) (nanoseconds float64, err error) {
		reads, began := 0, time.Now()
		switch suite {
		case "hit":
			for ; reads < 30_000 && err == nil; reads++ {
				_, err = cache.Get(ctx, ids[reads%hot])
			}
		case "getmany":
			for ; reads < 30 && err == nil; reads++ {
				copy(batch[90:], takeUnread(10))
				_, err = cache.GetMany(ctx, batch)
			}
		case "miss":
			for ; reads < 100 && err == nil; reads++ {
				_, err = cache.Get(ctx, takeUnread(1)[0])
			}
		default:
			return 0, fmt.Errorf("there is no suite %q", suite)
		}
		return float64(time.Since(began)) / float64(reads), err
	})
}
