package readthrough

import (
	"cmp"
	"errors"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
)

// A load that Redis gave no lease for still helps later readers. The loader saw every write acknowledged before the load
// began, so its result satisfies each read whose bound reaches back that far. During an outage an item is then loaded once
// per MaxStaleness instead of once per read.
//
// L1 holds such a result under the item's key, so every invalidation evicts it. It belongs to a shard whose watermark
// satisfies nobody, so the hit path never serves it. lookAgain compares the start of the load with the reader's bound, and a fence
// flushes the shard.

// errBusDown is the refusal of a load without Redis, while the bus does not vouch for L1.
var errBusDown = errors.New("the bus is down")

// refuseWhileSuspended treats a broker's outage as one of Redis, for a client that has only a bus.
// A closed bus is no outage: it ends the use of L1.
func (r *read) refuseWhileSuspended(attempts []*attempt) {
	if r.plan.lease != toFill {
		return
	}
	for _, a := range attempts {
		if !a.Data.from.Shard.Live() && !r.Node.Peers.BusClosed() {
			a.refusal = errBusDown
			a.Data.replaces = false // beginUnstored evicts the older entry
		}
	}
}

// beginUnstored prepares the loads without a lease. A writer would delete a key that does not exist, which causes no push.
// So the tokens of all flights that may share the result end here. No reader joins a hedged load by a token.
func (r *read) beginUnstored(attempts []*attempt, began localcache.Instant) {
	for _, a := range attempts {
		if a.refusal == nil {
			continue
		}
		if !r.plan.hedged {
			r.View.Discard(a.Key)
		}
		a.unstored = r.View.Token(a.Key, r.Node.Unstored)
		hasBound := r.Node.DegradedTTL == 0 || a.unmarked() && !r.owner(a.Data.key).Degraded()
		keptForBound := !errors.Is(a.refusal, errLeased) && hasBound && !r.lag.Within(a.Key, began)
		if keptForBound {
			r.flights.ShareLoad(a.flight, a.unstored, began)
		}
	}
}

// keepUnstored keeps the result for at most MaxStaleness, also on a client without a bound.
func (r *read) keepUnstored(a *attempt, entry expiry.Entry, began localcache.Instant) (kept bool) {
	ttl := min(r.Expiry.TTL, cmp.Or(entry.TTL, r.Expiry.TTL), r.Expiry.Local(entry))
	if a.absent {
		ttl = r.Expiry.NegativeTTL
	}
	if entry.NoStore || a.absent && ttl == 0 {
		return false // Redis would not have kept it either
	}
	if !a.unmarked() {
		r.noteUnstored(a.Key, a.refusal)
	}
	ttl = min(ttl, r.Node.MaxStaleness, cmp.Or(r.Node.DegradedTTL, ttl))
	if ttl <= 0 || r.lag.Within(a.Key, began) {
		return false
	}
	record, deadline := Record{Absent: a.absent, Unstored: true, at: began}, began.Add(ttl)
	result := r.Values.fill(r.View, a.Key, a.unstored, record, a.value, deadline, a.Data.bytes)
	return result == localcache.Filled && localcache.Now() < deadline
}

// endWithUnstored ends a flight with the result of another load, if that is recent enough for all its readers.
func (r *read) endWithUnstored(f *flight) bool {
	found, info, ok := r.View.PeekValue(f.Key)
	if !ok || !found.Unstored || found.Missing || info.State != localcache.Servable || found.at < r.plan.NotBefore {
		return false
	}
	o := outcome{value: r.Values.Of(found), absent: found.Absent}
	if o.absent {
		o.err = errs.ErrNotFound
	}
	if !r.flights.PublishAsOf(f, found.at, func(fs *flightState) { fs.outcome = o }) {
		return false
	}
	r.remove(f)
	return true
}
