package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// steadyRound lets the workers send requests without a pause for serviceRound. The first round starts the nodes.
func (s *shop) steadyRound(ctx context.Context, turn shopTurn) (shopResult, error) {
	if s.nodes == nil {
		if err := s.startWarm(ctx); err != nil {
			return shopResult{}, err
		}
	}
	return s.observe(ctx, turn.Profile, func() (r shopResult, err error) {
		var (
			group errgroup.Group
			mu    sync.Mutex
			all   measure.Samples
		)
		before, began := activitySoFar(&s.network), time.Now()
		for worker := range serviceWorkers {
			group.Go(func() error {
				latencies, writes, err := s.work(s.nodes[worker%serviceNodes], turn.Writes, began.Add(serviceRound))
				mu.Lock()
				defer mu.Unlock()
				all = append(all, latencies...)
				r.Writes += float64(writes)
				return err
			})
		}
		err = group.Wait()
		r.Took = time.Since(began)
		r.Activity = activitySince(&s.network, before)
		r.Requests, r.P50, r.P99 = float64(len(all)), all.Median(), all.Quantile(0.99)
		return r, err
	})
}

// work sends one worker's requests.
func (s *shop) work(node shopNode, writeShare float64, end time.Time) (latencies measure.Samples, writes int, err error) {
	parent, now := afterMiddleware(), time.Now()
	for i := rand.IntN(len(s.requests)); now.Before(end) && err == nil; i++ {
		request, began := &s.requests[i%len(s.requests)], now
		ctx, cancel := context.WithDeadline(parent, began.Add(requestTimeout))
		if rand.Float64() < writeShare {
			writes++
			err = request.write(ctx, node)
		} else {
			err = request.read(ctx, node)
		}
		cancel()
		now = time.Now()
		latencies = append(latencies, now.Sub(began))
	}
	return latencies, writes, err
}

// startWarm opens the nodes, and fills Redis and their local caches.
func (s *shop) startWarm(ctx context.Context) error {
	s.requests = drawShopRequests(1<<16, batchShare, listShare)
	for range serviceNodes {
		if _, err := s.addNode(ctx); err != nil {
			return err
		}
	}
	var requests []shopRequest
	for _, id := range shopIDs() {
		requests = append(requests, shopRequest{id: id})
		for page := range pagesPerUser {
			requests = append(requests, shopRequest{id: id, page: pageKey(id, page)})
		}
	}
	for pass := range serviceNodes + 1 { // the first node reads twice, because its loads fill only Redis
		var group errgroup.Group
		group.SetLimit(serviceWorkers)
		for _, request := range requests {
			group.Go(func() error { return request.read(ctx, s.nodes[pass%serviceNodes]) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return nil
}
