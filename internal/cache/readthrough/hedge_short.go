package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// mayHedgeShort reports whether a reader with a deadline can run the node's short hedge for all readers. If its loads
// end with its call, it must have a quarter of its time left.
func (r *read) mayHedgeShort(now localcache.Instant) bool {
	request, deadline := r.driver.Borrow(), r.plan.Schedule.Deadline
	switch {
	case request.MayUseConnection():
		return false
	case request.Serial(), request.ExpectsScope():
		return !request.Busy() && deadline.Sub(now) >= deadline.Sub(r.plan.Began)/4
	}
	return now < deadline
}

// takeShortHedge takes the right to make a short hedge beside the lease that a key's flight waits for, if one is due.
func (r *read) takeShortHedge(
	key localcache.Key, p miss.Progress, now localcache.Instant,
) (_ miss.ShortHedge, taken bool) {
	timeout := max(r.plan.Schedule.Deadline.Sub(r.plan.Began), loadcall.MinPatience)
	h := miss.ShortHedge{Limit: timeout / 2, Lease: r.p.board.LateLeases.Of(key, p, r.p.LeaseTTL())}
	if l2.IsWriteMarker(p.Lease) {
		return h, r.p.board.LateLeases.TakeBesideWrite(h, now)
	}
	isDue := now.Sub(min(h.Lease.Since, p.LeaseSince)) >= timeout
	return h, isDue && h.Lease.Hedged.CompareAndSwap(false, true)
}
