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

// parked counts the flights of a read that wait for other loads.
type parked struct {
	returned atomic.Bool // one of them has come back to the queue

	mu      sync.Mutex
	flights int
	empty   chan struct{} // closed when flights drops to 0
}

func (p *parked) add() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.flights == 0 {
		p.empty = make(chan struct{})
	}
	p.flights++
}

func (p *parked) done() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flights--
	if p.flights == 0 {
		close(p.empty)
	}
}

func (p *parked) emptied() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.empty
}

// regroup delays a call of LoadMany that has room for the keys that still wait. It adds at most half to the read's time
// so far, because one of those keys may wait for a loader that needs a queued key.
func (r *read) regroup(ctx context.Context) {
	q := &r.queue
	if !q.parked.returned.Load() {
		return
	}
	q.mu.Lock()
	ready := len(q.ready)
	q.mu.Unlock()
	if ready == 0 || ready >= MaxBatch {
		return
	}
	select {
	case <-q.parked.emptied():
	case <-time.After(max(localcache.Now().Sub(r.plan.Began)/2, minRegroup)):
	case <-ctx.Done(): // attempt reports it
	}
}

// ridesAlong reports whether a key that has lost the race for its lease joins the loader call all the same.
// It has waited before, and another wait could cost another call.
func (r *read) ridesAlong(a *attempt) bool {
	return r.plan.loadsBatches() && a.Data.waited
}
