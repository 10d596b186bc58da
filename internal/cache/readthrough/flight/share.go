package flight

import (
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// Redis stores nothing for a failed load, an oversized value, or a missing item without NegativeTTL. Readers that
// waited for such a load would find the key empty, and would each load again, one after another. Two rules limit a
// read's wait to about two loads:
//
//   - In a process, a load answers every flight that began before its result was valid: see SharedResult.ValidAt.
//     A successful load also answers the flights that have found its lease: see Flight.mayTake.
//   - Among nodes, a flight waits for one lease of another node, or for two if the first was brief. At a further lease,
//     it loads without a lease. An update needs the lease, so it takes that lease over, as any write would end it.
//
// After a write, a reader waits until this node's outdated load has ended. A second load at once would multiply the
// queries for a key that is written often. The reader does not wait beyond LoadTimeout, or after the invalidation of a
// tag unless Redis is down.

// offerEarly lets the waiting readers take a result while Redis is still storing it. A slow store then does not cost a
// reader its deadline. waitsForRedis means that Redis gets any result of the batch, which delays the others too.
func (d *Driver) offerEarly(f *Flight, a *store.Attempt, waitsForRedis bool) {
	var early *miss.Outcome
	if d.plan.Rules.Shared() && waitsForRedis && errs.Failure(a.Outcome.Err) == nil {
		early = new(a.Outcome)
		d.storer.SaveLoadedLastGood(a)
	}
	f.Status.Set(miss.Progress{
		State: miss.Storing, Marker: a.Marker, Result: early, ValidAt: a.ValidAt, Storer: &f.Flight,
	})
}

// awaitedResult returns the result of the last load of this process that the flight waited for. It returns nil if there
// is no such load, or if that load still runs.
func (f *Flight) awaitedResult() *miss.SharedResult { return miss.ResultIfEnded(f.awaited.Load()) }

// noteLease records whether the flight's last fetch has found the lease of a load of this process. running may be nil.
func (f *Flight) noteLease(running *miss.Claim) {
	if running != nil && f.Reply.State == l2.Leased && string(f.Reply.Data) == running.Result.Status.Get().Marker {
		f.leaseHolder.Store(running)
	}
}

// FoundLeaseOf reports whether a fetch of the flight has found a load's lease. Any goroutine may call it.
func (f *Flight) FoundLeaseOf(load *miss.Claim) bool { return f.leaseHolder.Load() == load }

// mayTake reports whether the result of the awaited load is recent enough for all readers of the flight.
//
// A fetch that has found the load's lease preceded every write that outdates the load. So the result is as good as a
// value from that fetch. A failure is not taken like that, because the write may have caused it.
func (f *Flight) mayTake(result *miss.SharedResult) bool {
	succeeded := result.ValidAt != 0 && errs.Failure(result.Outcome.Err) == nil && result.Outcome.Stale == nil
	return f.beganAt < result.ValidAt || succeeded && f.leaseHolder.Load() == f.awaited.Load()
}

// takeShared ends a flight with the result of the load that it waited for, if that load has ended and is recent enough.
// It reports whether it has ended the flight.
func (d *Driver) takeShared(f *Flight) bool {
	result := f.awaitedResult()
	if result == nil || !d.plan.Rules.Shared() || !d.plan.Loads() {
		return false
	}
	// Without Redis, that load has chosen a replica by the messages so far. This flight's readers may need later ones.
	mayLackWrite := d.NoRedis && result.Outcome.Source == loadcall.Replica && (!f.Confirmed || d.plan.Bounded)
	if !f.mayTake(result) || result.Expired() || mayLackWrite {
		if result.Unleased {
			f.Leases.Exhaust()
		}
		return false
	}
	d.end(f, result.Outcome)
	return true
}

// claimKey returns the key under which a load registers in this process, so that only one load of the item runs. Hedged
// loads use a separate key, so that they wait for each other, but not for the delayed load.
func (d *Driver) claimKey(f *Flight) localcache.Key {
	if d.plan.Rules.ExtraLoad {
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
func (d *Driver) supersedes(f *Flight) *miss.StoredValue {
	awaited := f.awaitedResult()
	if !d.plan.Rules.Shared() || f.Reply.State != l2.Missing || awaited == nil || awaited.Created == nil {
		return nil
	}
	needed := d.Owner(f.ItemKey).LastFence()
	if d.plan.Bounded {
		needed = max(needed, d.plan.NotBefore)
	}
	if awaited.Created.Began < needed {
		return awaited.Created
	}
	return nil
}

// endWithL1Only ends a flight with a result that another load has cached only in L1, if that result is recent enough
// for all the flight's readers. It reports whether it has ended the flight.
func (d *Driver) endWithL1Only(f *Flight) bool {
	found, info, ok := d.L1.View.PeekValue(f.Key)
	if !ok || !found.L1Only || found.Missing || info.State != localcache.Servable || found.At < d.plan.NotBefore {
		return false
	}
	o := miss.Outcome{Value: d.L1.Values.Of(found), Absent: found.Absent, Followed: true}
	o.LoadedBy = f.Status.HedgeCachedBy()
	if o.Absent {
		o.Err = errs.ErrNotFound
	}
	if !d.Board.Flights.PublishAsOf(&f.Flight, found.At, func() { f.Published = o }) {
		return false
	}
	d.cleanUp(f)
	return true
}
