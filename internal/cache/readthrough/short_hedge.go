package readthrough

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A shortHedge is a hedged load beside the lease of a live node. That node may send keepalives, but have no database
// connection. The item may also just be heavy, and then the hedged loads of all nodes could starve the first load. So a
// short hedge has three bounds:
//
//   - It starts only after this node has waited for the lease for one whole timeout of the reader.
//   - It is cancelled after half that timeout.
//   - A node makes one for each lease, unless that one succeeds.
//
// The marker of Config.Store gets one too, because the write may wait for a lock that does not block the loader. The
// first bound does not apply there, because no other load runs. The other two protect a loader that needs that lock.
type shortHedge struct {
	limit time.Duration
	lease *lateLease
}

// ended records the result of a flight. A success allows another short hedge, because L1 holds its result for at most
// MaxStaleness, and the lease may last longer.
func (h shortHedge) ended(err error) {
	if h.lease != nil && errs.Failure(err) == nil {
		h.lease.hedged.Store(false)
	}
}

// A lateLease is another node's lease for which a reader has waited for half its time.
type lateLease struct {
	since  localcache.Instant // when that reader's flight began to wait
	hedged atomic.Bool
}

// lateLeases holds the late leases of a cache. They belong to no flight, because several flights may wait for one
// lease: with Fresh or per-key tracking, a reader cannot join an older flight.
type lateLeases struct {
	mu     sync.Mutex
	leases map[leaseID]*lateLease
}

type leaseID struct {
	key    localcache.Key
	marker string
}

// of returns the record of the lease that a flight waits for. The table drops a record after ttl.
func (t *lateLeases) of(key localcache.Key, p progress, ttl time.Duration) *lateLease {
	id := leaseID{key, string(p.lease)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[id] == nil {
		lists.Put(&t.leases, id, &lateLease{since: p.leaseSince})
		time.AfterFunc(ttl, func() { t.drop(id) })
	}
	return t.leases[id]
}

func (t *lateLeases) drop(id leaseID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, id)
	if len(t.leases) == 0 {
		t.leases = nil // a Go map does not shrink
	}
}

// mayHedgeShort reports whether a reader with a deadline can run the node's short hedge for all readers. If its loads
// end with its call, it must have a quarter of its time left.
func (r *read) mayHedgeShort(now localcache.Instant) bool {
	request, deadline := r.borrow(), r.plan.schedule.deadline
	switch {
	case request.HoldsConnection():
		return false
	case request.Serial(), request.Scoped():
		return !request.Busy() && deadline.Sub(now) >= deadline.Sub(r.plan.Began)/4
	}
	return now < deadline
}

// takeShortHedge takes the right to make a short hedge beside the lease that a key's flight waits for, if one is due.
func (r *read) takeShortHedge(key localcache.Key, p progress, now localcache.Instant) (_ shortHedge, taken bool) {
	timeout := max(r.plan.schedule.deadline.Sub(r.plan.Began), inflight.MinPatience)
	lease := r.lateLeases.of(key, p, r.LeaseTTL())
	isDue := l2.IsWriteMarker(p.lease) || now.Sub(min(lease.since, p.leaseSince)) >= timeout
	return shortHedge{limit: timeout / 2, lease: lease}, isDue && lease.hedged.CompareAndSwap(false, true)
}
