package main

import (
	"context"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const (
	coldRun     = 3 * time.Second
	coldWindow  = 100 * time.Millisecond
	warmLatency = 10 * time.Millisecond
)

// coldStart sends batches at a fixed rate to a new node. Redis holds all users, and nothing is written.
func (s *shop) coldStart(ctx context.Context, turn shopTurn) (shopResult, error) {
	filler, err := s.addNode(ctx)
	if err != nil {
		return shopResult{}, err
	}
	if _, err := filler.users(ctx, shopIDs()); err != nil {
		return shopResult{}, err
	}
	s.closeNodes()
	requests := drawShopRequests(turn.Rate*int(coldRun/time.Second), 1, 0)
	debug.FreeOSMemory() // the heap of a new process has yet to grow
	node, err := s.addNode(ctx)
	if err != nil {
		return shopResult{}, err
	}
	return s.observe(ctx, turn.Profile, func() (shopResult, error) {
		latencies := sendEvenly(node, requests)
		r := shopResult{Requests: float64(len(requests)), WarmUp: warmUpTime(latencies)}
		r.P50, r.P99 = latencies.Median(), latencies.Quantile(0.99)
		for _, took := range latencies {
			if took == requestTimeout {
				r.Failures++
			}
		}
		return r, nil
	})
}

// sendEvenly spreads requests over coldRun, whether or not the earlier ones have ended. A request's deadline and
// latency count from when it was due. The latency of a failed or late request is requestTimeout.
func sendEvenly(node shopNode, requests []shopRequest) measure.Samples {
	latencies := make(measure.Samples, len(requests))
	parent, began := afterMiddleware(), time.Now()
	var group sync.WaitGroup
	for i := range requests {
		due := began.Add(coldRun * time.Duration(i) / time.Duration(len(requests)))
		time.Sleep(time.Until(due))
		group.Go(func() {
			ctx, cancel := context.WithDeadline(parent, due.Add(requestTimeout))
			defer cancel()
			latencies[i] = requestTimeout
			if ctx.Err() == nil && requests[i].read(ctx, node) == nil {
				latencies[i] = min(time.Since(due), requestTimeout)
			}
		})
	}
	group.Wait()
	return latencies
}

// warmUpTime returns the end of the last coldWindow that has a failure, or a median latency above warmLatency. So it
// returns coldRun for a node that has not warmed up.
func warmUpTime(latencies measure.Samples) (warmUp time.Duration) {
	var end time.Duration
	for window := range slices.Chunk(latencies, len(latencies)/int(coldRun/coldWindow)) {
		end += coldWindow
		if slices.Contains(window, requestTimeout) || window.Median() > warmLatency {
			warmUp = end
		}
	}
	return warmUp
}
