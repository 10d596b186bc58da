package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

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

// turn runs all workers for serviceRound, and adds what they did to a tally.
func (v *service) turn(
	ctx context.Context, server *redistest.Server, net *network, rows []uint16, writes float64, t *tally,
) (r turnResult, err error) {
	runtime.GC()
	commands, keys, err := countsOf(ctx, server)
	if err != nil {
		return r, err
	}
	var (
		group errgroup.Group
		stop  atomic.Bool
		mu    sync.Mutex
	)
	queries, reads, commits := v.source.queries.Load(), t.reads, t.commits
	before, began := activitySoFar(net), time.Now()
	defer time.AfterFunc(serviceRound, func() { stop.Store(true) }).Stop()
	for worker := range serviceWorkers {
		group.Go(func() error {
			own, err := v.work(ctx, worker%serviceNodes, rows, writes, &stop)
			mu.Lock()
			defer mu.Unlock()
			t.latencies = append(t.latencies, own.latencies...)
			t.reads, t.stale, t.commits, t.stalest = t.reads+own.reads, t.stale+own.stale, t.commits+own.commits, max(t.stalest, own.stalest)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return r, fmt.Errorf("%s: %w", v.name, err)
	}
	r.Rate = float64(t.reads-reads) / time.Since(began).Seconds()
	r.Activity = activitySince(net, before)
	commandsAfter, keysAfter, err := countsOf(ctx, server)
	r.Commits = float64(t.commits - commits)
	r.Commands = float64(commandsAfter - commands)
	t.readsPerSecond = append(t.readsPerSecond, r.Rate)
	t.commands += commandsAfter - commands
	// A key that is missing from Redis will cost a query. That query belongs to the round which deleted the key.
	t.queries += int(v.source.queries.Load()-queries) + keys - keysAfter
	return r, err
}
