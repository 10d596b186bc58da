package miss

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A ShortHedge is a hedged load beside the lease of a live node. That node may send keepalives, but have no database
// connection. The item may also just be heavy, and then the hedged loads of all nodes could starve the first load. So a
// short hedge has three bounds:
//
//   - It starts only after this node has waited for the lease for one whole timeout of the reader.
//   - It is cancelled after half that timeout.
//   - A node makes one for each lease, unless that one succeeds.
//
// The marker of Config.Store gets one too, because the write may wait for a lock that does not block the loader. The
// first bound does not apply there, because no other load runs. The other two protect a loader that needs that lock.
// So does maxBesideWrites.
type ShortHedge struct {
	Limit time.Duration
	Lease *LateLease
}

// maxBesideWrites limits the running short hedges of a cache that are beside writes. If a whole table is locked, each
// written row would otherwise take a connection of the database pool.
const maxBesideWrites = 2

// A LateLease is another node's lease for which a reader has waited for half its time.
type LateLease struct {
	Since  localcache.Instant // when that reader's flight began to wait
	Hedged atomic.Bool
}

// LateLeases holds the late leases of a cache. They belong to no flight, because several flights may wait for one
// lease: with Fresh or per-key tracking, a reader cannot join an older flight.
type LateLeases struct {
	mu           sync.Mutex
	leases       map[leaseID]*LateLease
	besideWrites [maxBesideWrites]runningHedge
}

// A runningHedge is a short hedge that has not ended yet. It counts only until its time limit.
type runningHedge struct {
	lease *LateLease
	until localcache.Instant
}

type leaseID struct {
	key    localcache.Key
	marker string
}

// Of returns the record of the lease that a flight waits for. The table drops a record after ttl.
func (t *LateLeases) Of(key localcache.Key, p Progress, ttl time.Duration) *LateLease {
	id := leaseID{key, string(p.Lease)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases[id] == nil {
		lists.Put(&t.leases, id, &LateLease{Since: p.LeaseSince})
		time.AfterFunc(ttl, func() { t.drop(id) })
	}
	return t.leases[id]
}

// TakeBesideWrite takes the right to run h beside a write, if maxBesideWrites and the write's marker allow it.
func (t *LateLeases) TakeBesideWrite(h ShortHedge, now localcache.Instant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	free := slices.IndexFunc(t.besideWrites[:], func(other runningHedge) bool { return other.until <= now })
	if free < 0 || !h.Lease.Hedged.CompareAndSwap(false, true) {
		return false
	}
	t.besideWrites[free] = runningHedge{lease: h.Lease, until: now.Add(h.Limit)}
	return true
}

// End records the result of a flight, which may be a short hedge. A success allows another beside the same lease,
// because L1 holds the result for at most MaxStaleness, and the lease may last longer.
func (t *LateLeases) End(h ShortHedge, err error) {
	if h.Lease == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, running := range t.besideWrites {
		if running.lease == h.Lease {
			t.besideWrites[i] = runningHedge{}
		}
	}
	if errs.Failure(err) == nil {
		h.Lease.Hedged.Store(false)
	}
}

func (t *LateLeases) drop(id leaseID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.leases, id)
	if len(t.leases) == 0 {
		t.leases = nil // a Go map does not shrink
	}
}
