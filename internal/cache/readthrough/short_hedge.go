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

// A probe is a hedged load beside the lease of a live node. That node may send keepalives, but have no database
// connection. The item may also just be heavy, and then the probes of all nodes could starve the first load. So a probe
// has three bounds:
//
//   - It starts only after this node has waited for the lease for one whole timeout of the reader.
//   - It is cancelled after half that timeout.
//   - A node probes each lease once, unless the probe succeeds.
//
// The marker of Config.Store is probed too, because the write may wait for a lock that does not block the loader. The
// first bound does not apply there, because no other load runs. The other two protect a loader that needs that lock.
type probe struct {
	limit time.Duration
	lease *lateLease
}

// ended records the result of a flight. A probe's success allows another, because L1 holds its result for at most
// MaxStaleness, and the lease may last longer.
func (p probe) ended(err error) {
	if p.lease != nil && errs.Failure(err) == nil {
		p.lease.probed.Store(false)
	}
}

// A lateLease is another node's lease for which a reader has waited for half its time.
type lateLease struct {
	since  localcache.Instant // when that reader's flight began to wait
	probed atomic.Bool
}

// A probeTable holds the late leases of a cache. They belong to no flight, because several flights may wait for one
// lease: with Fresh or per-key tracking, a reader cannot join an older flight.
type probeTable struct {
	mu     sync.Mutex
	leases map[leaseID]*lateLease
}

type leaseID struct {
	key    localcache.Key
	marker string
}

// of returns the record of the lease that a flight waits for. The table drops a record after ttl.
func (t *probeTable) of(key localcache.Key, p progress, ttl time.Duration) *lateLease {
	id := leaseID{key, string(p.lease)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[id] == nil {
		lists.Put(&t.leases, id, &lateLease{since: p.leaseSince})
		time.AfterFunc(ttl, func() { t.drop(id) })
	}
	return t.leases[id]
}

func (t *probeTable) drop(id leaseID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, id)
	if len(t.leases) == 0 {
		t.leases = nil // a Go map does not shrink
	}
}

// mayProbe reports whether a reader with a deadline can run the node's probe for all readers. If its loads end with its
// call, it must have a quarter of its time left.
func (r *read) mayProbe(now localcache.Instant) bool {
	request, deadline := r.borrow(), r.plan.budget.deadline
	switch {
	case request.HoldsConnection():
		return false
	case request.Serial(), request.Scoped():
		return !request.Busy() && deadline.Sub(now) >= deadline.Sub(r.plan.Began)/4
	}
	return now < deadline
}

// claimProbe takes the right to probe the lease that a key's flight waits for, if that probe is due.
func (r *read) claimProbe(key localcache.Key, p progress, now localcache.Instant) (_ probe, claimed bool) {
	if p.lease == nil {
		return probe{}, false
	}
	timeout := max(r.plan.budget.deadline.Sub(r.plan.Began), inflight.MinPatience)
	lease := r.probes.of(key, p, r.LeaseTTL())
	isDue := l2.IsWriteMarker(p.lease) || now.Sub(min(lease.since, p.leaseSince)) >= timeout
	return probe{limit: timeout / 2, lease: lease}, isDue && lease.probed.CompareAndSwap(false, true)
}
