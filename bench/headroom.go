package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	headroomSuite    = "headroom"
	headroomItems    = 4000 // more than the default MaxBytes holds
	headroomProducts = 150  // in each item, which makes about 20 KB of JSON
	headroomRate     = 1000 // reads a second
	headroomQuery    = 5 * time.Millisecond
	headroomHang     = 10 * time.Second
)

// headroom shows how far GOMEMLIMIT must lie above the live heap of a node with a full L1, for a hang of Redis.
func headroom(ctx context.Context, _ *redistest.Server, _ int) (rows []row, err error) {
	for _, factor := range []float64{3, 2, 1.5, 1.25} {
		figure, err := hangUnderLimit(ctx, factor)
		if err != nil {
			return nil, err
		}
		what := fmt.Sprintf("%d reads a second of 20 KB while Redis hangs for %v, with a limit of %v× the live heap",
			headroomRate, headroomHang, factor)
		rows = append(rows, row{what, figure, "", true})
	}
	return rows, nil
}

func hangUnderLimit(ctx context.Context, factor float64) (string, error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return "", err
	}
	defer server.Close()
	client, cache, err := openWith(ctx, server, nearcache.Options{}, nearcache.Config[[]product]{Load: loadCatalog})
	if err != nil {
		return "", err
	}
	defer client.Close(ctx)
	readAtRate(ctx, cache, 3*headroomItems)
	live := heap()
	debug.SetMemoryLimit(int64(factor * float64(live)))
	defer debug.SetMemoryLimit(math.MaxInt64)

	if err := server.Pause(); err != nil {
		return "", err
	}
	reads := headroomRate * int(headroomHang.Seconds())
	before, beforeErr := processCPU()
	failed := readAtRate(ctx, cache, reads)
	after, afterErr := processCPU()
	figure := fmt.Sprintf("%.1f %% fail; %.1f s of CPU time; %d MiB were live",
		100*float64(failed)/float64(reads), (after - before).Seconds(), live>>20)
	return figure, errors.Join(beforeErr, afterErr, server.Resume())
}

// readAtRate reads random items, and counts the reads that fail or end over a second after their planned start.
func readAtRate(ctx context.Context, cache *nearcache.Cache[[]product], reads int) int64 {
	var running sync.WaitGroup
	var failed atomic.Int64
	began := time.Now()
	for i := range reads {
		planned := began.Add(time.Duration(i) * time.Second / headroomRate)
		time.Sleep(time.Until(planned))
		running.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, planned.Add(time.Second))
			defer cancel()
			if _, err := cache.Get(ctx, id(rand.N(headroomItems))); err != nil || ctx.Err() != nil {
				failed.Add(1)
			}
		})
	}
	running.Wait()
	return failed.Load()
}

func loadCatalog(context.Context, string) ([]product, error) {
	time.Sleep(headroomQuery)
	catalog := make([]product, headroomProducts)
	for i := range catalog {
		catalog[i] = sampleProduct(i)
	}
	return catalog, nil
}
