package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// Redis stores nothing for a failed load, an oversized value, or a missing item without NegativeTTL. Readers that
// waited for such a load would find the key empty, and would each load again, one after another. Two rules limit a
// read's wait to about two loads:
//
//   - In a process, a load answers every flight that began before its result was valid: see sharedResult.validAt.
//     A successful load also answers the flights that have found its lease: see flight.mayTake.
//   - Among nodes, a flight waits for one lease of another node, or for two if the first was brief. At a further lease,
//     it loads without a lease. An update needs the lease, so it takes that lease over, as any write would end it.
//
// After a write, a reader waits until this node's outdated load has ended. A second load at once would multiply the
// queries for a key that is written often. The reader does not wait beyond LoadTimeout, or after the invalidation of a
// tag unless Redis is down.

// offerEarly lets the waiting readers take a result while Redis is still storing it. A slow store then does not cost a
// reader its deadline. waitsForRedis means that Redis gets any result of the batch, which delays the others too.
func (d *Driver) offerEarly(f *flight, a *attempt, waitsForRedis bool) {
	var early *outcome
	if d.plan.rules.shared() && waitsForRedis && errs.Failure(a.outcome.err) == nil {
		early = new(a.outcome)
		d.storer.saveLoadedLastGood(a)
	}
	f.status.set(progress{state: storing, marker: a.marker, result: early, validAt: a.validAt, storer: &f.Flight})
}

// awaitedResult returns the result of the last load of this process that the flight waited for. It returns nil if there
// is no such load, or if that load still runs.
func (f *flight) awaitedResult() *sharedResult { return resultIfEnded(f.awaited.Load()) }

// noteLease records whether the flight's last fetch has found the lease of a load of this process. running may be nil.
func (f *flight) noteLease(running *claim) {
	if running != nil && f.reply.State == l2.Leased && string(f.reply.Data) == running.Result.status.get().marker {
		f.leaseHolder.Store(running)
	}
}

// foundLeaseOf reports whether a fetch of the flight has found a load's lease. Any goroutine may call it.
func (f *flight) foundLeaseOf(load *claim) bool { return f.leaseHolder.Load() == load }

// mayTake reports whether the result of the awaited load is recent enough for all readers of the flight.
//
// A fetch that has found the load's lease preceded every write that outdates the load. So the result is as good as a
// value from that fetch. A failure is not taken like that, because the write may have caused it.
func (f *flight) mayTake(result *sharedResult) bool {
	succeeded := result.validAt != 0 && errs.Failure(result.outcome.err) == nil && result.outcome.stale == nil
	return f.beganAt < result.validAt || succeeded && f.leaseHolder.Load() == f.awaited.Load()
}

// takeShared ends a flight with the result of the load that it waited for, if that load has ended and is recent enough.
// It reports whether it has ended the flight.
func (d *Driver) takeShared(f *flight) bool {
	result := f.awaitedResult()
	if result == nil || !d.plan.rules.shared() || !d.plan.loads() {
		return false
	}
	if !f.mayTake(result) || result.expired() {
		if result.unleased {
			f.leases.exhaust()
		}
		return false
	}
	d.end(f, result.outcome)
	return true
}

// claimKey returns the key under which a load registers in this process, so that only one load of the item runs. Hedged
// loads use a separate key, so that they wait for each other, but not for the delayed load.
func (d *Driver) claimKey(f *flight) localcache.Key {
	if d.plan.rules.extraLoad {
		return f.Key.Twin()
	}
	return f.Key
}

// supersedes returns the possibly outdated value in Redis that a flight must load again and replace, or nil. It applies
// under Config.NoMarkers, after the flight has waited for another load of this node:
//
//  1. The other load reads v1.
//  2. Another node commits v2 and deletes the empty key, which causes no push.
//  3. A read with Fresh begins, finds the key empty, and waits for the load.
//  4. The load stores v1. If the read fetched the key again, it would get v1.
//
// So the value is superseded if its load began before the read's own staleness bound, or before the last fence. A
// default read takes the value, because otherwise each slow load would run twice.
func (d *Driver) supersedes(f *flight) *storedValue {
	awaited := f.awaitedResult()
	if !d.plan.rules.shared() || f.reply.State != l2.Missing || awaited == nil || awaited.created == nil {
		return nil
	}
	needed := d.owner(f.key).LastFence()
	if d.plan.Bounded {
		needed = max(needed, d.plan.NotBefore)
	}
	if awaited.created.began < needed {
		return awaited.created
	}
	return nil
}

// endWithL1Only ends a flight with a result that another load has cached only in L1, if that result is recent enough
// for all the flight's readers. It reports whether it has ended the flight.
func (d *Driver) endWithL1Only(f *flight) bool {
	found, info, ok := d.L1.View.PeekValue(f.Key)
	if !ok || !found.L1Only || found.Missing || info.State != localcache.Servable || found.at < d.plan.NotBefore {
		return false
	}
	o := outcome{value: d.L1.Values.Of(found), absent: found.Absent, followed: true}
	o.loadedBy = f.status.hedgeCachedBy()
	if o.absent {
		o.err = errs.ErrNotFound
	}
	if !d.Board.flights.PublishAsOf(&f.Flight, found.at, func() { f.published = o }) {
		return false
	}
	d.cleanUp(f)
	return true
}
