package readthrough

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// The keys of a batch that wait for other loads return one by one if those loads store nothing. To keep them a batch,
// they wait for each other, and then go to the loader with or without a lease.

// minRegroup is the least time for which returned keys wait for the others.
const minRegroup = 25 * time.Millisecond

// aside counts the flights of a read that wait for other loads.
type aside struct {
	returned atomic.Bool // one of them has come back to the queue

	mu      sync.Mutex
	flights int
	empty   chan struct{} // closed when flights drops to 0
}

func (a *aside) add() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.flights == 0 {
		a.empty = make(chan struct{})
	}
	a.flights++
}

func (a *aside) done() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.flights--
	if a.flights == 0 {
		close(a.empty)
	}
}

func (a *aside) emptied() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.empty
}

// regroup delays a call of LoadMany that has room for the keys that still wait. It adds at most half to the read's time
// so far, because one of those keys may wait for a loader that needs a queued key.
func (r *read) regroup(ctx context.Context) {
	q := &r.queue
	if !q.aside.returned.Load() {
		return
	}
	q.mu.Lock()
	ready := len(q.ready)
	q.mu.Unlock()
	if ready == 0 || ready >= MaxBatch {
		return
	}
	select {
	case <-q.aside.emptied():
	case <-time.After(max(localcache.Now().Sub(r.plan.Began)/2, minRegroup)):
	case <-ctx.Done(): // attempt reports it
	}
}

// ridesAlong reports whether a key that has lost the race for its lease joins the loader call all the same.
// It has waited before, and another wait could cost another call.
func (r *read) ridesAlong(a *attempt) bool {
	return r.plan.loadsBatches() && a.Data.waited
}
