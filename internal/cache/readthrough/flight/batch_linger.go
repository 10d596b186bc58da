package flight

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/localcache"
)

// Lingering keeps the keys of a GetMany in one loader call. Without it, a batch falls apart:
//
//  1. Many keys of the batch are being loaded by other readers, so their flights wait.
//  2. Those loads store nothing, for example because the items do not exist.
//  3. The flights return to the queue one by one, and each causes its own call of LoadMany.
//
// So returned keys wait for each other, and then go to the loader together, with or without a lease.

// minLinger is how long a batch's keys may always wait for its other keys, so that all share one call of LoadMany. A
// slow read may wait longer: see linger.
const minLinger = 25 * time.Millisecond

// parked counts the flights of a read that wait for other loads.
type parked struct {
	returned atomic.Bool // a parked flight has returned to the queue, and needs a load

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

// linger delays a call of LoadMany until the batch's keys that wait for other loads (parked keys) can join it. The
// delay is at most half of the read's time so far, or minLinger if that is more. An unlimited wait could deadlock,
// because a parked key may wait for a loader that needs a queued key.
func (d *Driver) linger(ctx context.Context) {
	q := &d.queue
	if !q.parked.returned.Load() {
		return
	}
	q.mu.Lock()
	ready := len(q.ready)
	q.mu.Unlock()
	if ready == 0 || ready >= miss.MaxBatch {
		return
	}
	select {
	case <-q.parked.emptied():
	case <-time.After(max(localcache.Now().Sub(d.plan.Began)/2, minLinger)):
	case <-ctx.Done(): // loadAndStore fails the flights with the context's error
	}
}

// joinsBatchUnleased reports whether a key whose lease another node has got joins its batch's loader call anyway. It
// does if it has waited for a load before, because another wait could cost another call of LoadMany.
func (d *Driver) joinsBatchUnleased(f *Flight) bool {
	return d.plan.LoadsBatches() && f.waited
}
