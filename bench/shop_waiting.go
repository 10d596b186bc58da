package main

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	waitingReaders = 1000
	waitingUsers   = 50                     // they fit into one round trip
	waitingPause   = 100 * time.Microsecond // between two readers
)

// waitingRound measures the batches that join one running fetch. That fetch takes turn.Delay.
func (s *shop) waitingRound(ctx context.Context, turn shopTurn) (shopResult, error) {
	ids := shopIDs()[:waitingUsers+1]
	defer s.closeNodes()
	defer s.network.delay.Store(int64(shopRoundTrip))
	var node shopNode
	for _, read := range [][]string{ids, ids[waitingUsers:]} { // one node fills Redis, and the next only connects
		var err error
		if node, err = s.addNode(ctx); err != nil {
			return shopResult{}, err
		}
		if _, err := node.users(ctx, read); err != nil {
			return shopResult{}, err
		}
	}
	time.Sleep(coldWindow) // the connection must be idle, or the fetch would wait for a dial too
	s.network.delay.Store(int64(turn.Delay))
	return s.observe(ctx, turn.Profile, func() (shopResult, error) {
		failures := make([]error, waitingReaders+1)
		parent, started := afterMiddleware(), goroutinesStarted()
		var group sync.WaitGroup
		group.Go(func() { _, failures[waitingReaders] = node.users(ctx, ids[:waitingUsers]) })
		began := time.Now().Add(shopRoundTrip)
		for i := range waitingReaders {
			time.Sleep(time.Until(began.Add(time.Duration(i) * waitingPause)))
			group.Go(func() {
				ctx, cancel := context.WithTimeout(parent, requestTimeout)
				defer cancel()
				_, failures[i] = node.users(ctx, ids[i%(waitingUsers-batchSize):][:batchSize])
			})
		}
		group.Wait()
		ofTheCache := goroutinesStarted() - started - float64(len(failures))
		return shopResult{Requests: waitingReaders, Goroutines: ofTheCache}, errors.Join(failures...)
	})
}
