package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// mayHedgeShort reports whether a reader with a deadline can run the node's short hedge for all readers. If its loads
// end with its call, it must have a quarter of its time left.
func (r *read) mayHedgeShort(now localcache.Instant) bool {
	request, deadline := r.driver.borrow(), r.plan.schedule.deadline
	switch {
	case request.MayUseConnection():
		return false
	case request.Serial(), request.ExpectsScope():
		return !request.Busy() && deadline.Sub(now) >= deadline.Sub(r.plan.Began)/4
	}
	return now < deadline
}

// takeShortHedge takes the right to make a short hedge beside the lease that a key's flight waits for, if one is due.
func (r *read) takeShortHedge(key localcache.Key, p progress, now localcache.Instant) (_ shortHedge, taken bool) {
	timeout := max(r.plan.schedule.deadline.Sub(r.plan.Began), loadcall.MinPatience)
	h := shortHedge{limit: timeout / 2, lease: r.p.board.lateLeases.of(key, p, r.p.LeaseTTL())}
	if l2.IsWriteMarker(p.lease) {
		return h, r.p.board.lateLeases.takeBesideWrite(h, now)
	}
	isDue := now.Sub(min(h.lease.since, p.leaseSince)) >= timeout
	return h, isDue && h.lease.hedged.CompareAndSwap(false, true)
}
