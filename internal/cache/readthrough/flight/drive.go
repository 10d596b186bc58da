package flight

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
)

// This file has the way of a flight in call order. By default (see store.LeaseStrategy), it takes these steps:
//
//	fetch    GET and PTTL                 if Redis has the item, L1 caches it and the flight ends
//	claim    one load in this process     other flights of the key wait for this load
//	lease    SET key lease NX PX          other nodes wait for this load, and any write ends the lease
//	load     call the loader
//	store    a script replaces the lease  only if the lease still stands
//	publish  end the flight               its readers wake and take the result
//
// A loaded value does not enter L1, because the invalidation that its store causes may also stand for another client's
// write. The next read's fetch fills L1.
//
// A call with a comment in brackets, such as [FailSafe], does nothing unless that option or feature is in use.

// Drive starts new flights on the caller's goroutine, and returns after their fetch. Other goroutines continue with the
// flights that Redis has not answered.
func (d *Driver) Drive(ctx context.Context, flights []*Flight) {
	d.guarded(flights, func() { d.fetch(ctx, flights) })
}

// DriveAside is Drive on a new goroutine. It closes fetched after the fetch, unless that is nil or the cache is closed.
func (d *Driver) DriveAside(flights []*Flight, fetched chan<- struct{}) {
	d.AddReader()
	d.detach(flights, func(ctx context.Context) {
		if fetched != nil {
			defer close(fetched)
		}
		d.fetch(ctx, flights)
	})
}

// fetch asks Redis for the flights' keys. Most misses of L1 find their item there, and end on the caller's goroutine.
func (d *Driver) fetch(ctx context.Context, flights []*Flight) {
	if replied := d.fetcher.Fetch(ctx, new(fetchRoom).fetchesOf(flights)); replied {
		d.resolve(ctx, flights)
	} else {
		d.enqueue(flights) // the keys were just deleted
	}
}

// resolve fills L1 with the items that Redis has, and ends their flights. It queues the other flights. A worker then
// passes them to loadAndStore, unless they must wait for another load.
func (d *Driver) resolve(ctx context.Context, flights []*Flight) {
	var again, open []*Flight
	for _, f := range flights {
		switch step, o := d.fetcher.Resolve(ctx, &f.Fetch, f.followed); step {
		case fetch.Finish:
			d.end(f, o)
		case fetch.FetchAgain:
			again = append(again, f)
		default:
			open = append(open, f)
		}
	}
	if len(again) > 0 {
		d.fetchLater(again)
	}
	d.enqueue(open) // a worker goroutine continues with loadAndStore
}

// loadAndStore loads some flights with one call of the loader, and stores the results. The order of its steps carries
// the guarantees: see "The load" in docs/design/coherence.md.
func (d *Driver) loadAndStore(ctx context.Context, flights []*Flight) {
	if d.plan.Rules.CachesResult() && d.ExpectsTransaction() { // [transactions]
		d.leaveToTransaction(flights)
		return
	}
	flights, slot := d.admit(ctx, flights) // [MaxConcurrentLoads]
	defer slot.Release()

	claimed := d.claim(ctx, flights) // one load of a key in this process
	if len(claimed.flights) == 0 {
		return
	}
	defer d.release(ctx, claimed) // also runs if the user's code panics or calls runtime.Goexit
	call := d.lease(ctx, claimed) // one load of a key among all nodes: by default SET key lease NX PX
	if len(call.flights) == 0 {
		return
	}

	d.begin(call)
	usable := d.load(ctx, call, slot) // calls the loader
	d.releaseSlot(slot)
	if !usable {
		d.discard(ctx, call)
		return
	}
	if d.mayBeUncommitted(call.attempts) { // [transactions]
		d.keepPrivate(call)
		return
	}
	d.prepareResults(ctx, call)
	d.handOver(call)                   // [Update]
	d.storer.Store(ctx, call.attempts) // by default a script, which replaces the lease only if that still stands
	d.publish(call)
}

// claim takes the right to load each flight's key in this process. A flight whose key is already claimed waits for that
// load, and gets no attempt.
func (d *Driver) claim(ctx context.Context, flights []*Flight) loaderCall {
	call := newLoaderCall(flights)
	var first *Flight // of those with a claim
	var waits []loadWait
	for i, f := range flights {
		if d.skipLoad(ctx, f) {
			continue
		}
		if d.plan.Rules.Private() { // [NoStore]
			call.addAttempt(i, nil)
			continue
		}
		result := miss.SharedResult{Status: &f.Status, Call: &cmp.Or(first, f).Flight}
		running, claimed := d.Board.Loads.Claim(d.claimKey(f), f.Span, result)
		if !claimed {
			waits = append(waits, loadWait{f, running})
			continue
		}
		f.BlockOn(&running.Claim)
		call.addAttempt(i, running)
		first = cmp.Or(first, f)
	}
	d.awaitLoads(waits)
	return call.keep(func(_ *Flight, a *store.Attempt) bool { return a != nil })
}

// lease takes the right to load among all nodes, and returns the flights that go on to the loader, with or without a
// lease. The others have given up their claims, and have ended or wait.
func (d *Driver) lease(ctx context.Context, call loaderCall) loaderCall {
	if !d.storer.Locks() { // [NoMarkers, NoStore, hedged loads]
		d.storer.Acquire(ctx, call.attempts)
		return call
	}
	for _, f := range call.flights {
		f.Status.Set(miss.Progress{State: miss.Leasing})
	}
	d.storer.Acquire(ctx, call.attempts)
	batchLoads := store.AnyLoads(call.attempts)
	call = call.keep(func(f *Flight, a *store.Attempt) bool { return d.afterLease(ctx, f, a, batchLoads) })
	return d.confirmRefreshes(ctx, call) // [refreshes]
}

// afterLease takes the step that follows the try for a lease. It reports whether the flight goes on to the loader.
func (d *Driver) afterLease(ctx context.Context, f *Flight, a *store.Attempt, batchLoads bool) (loads bool) {
	step := d.storer.NextStep(ctx, a, batchLoads && d.joinsBatchUnleased(f))
	if step == store.LoadLeased || step == store.LoadUnleased || step == store.LoadWithBatch {
		return true
	}
	d.Board.Loads.Release(a.Claim)
	switch step {
	case store.ResolveReply:
		f.TakeLeaseReply()
		d.resolve(ctx, []*Flight{f})
	case store.AwaitHolder:
		d.await(f, nil)
	default:
		d.end(f, miss.Outcome{Err: fmt.Errorf("nearcache: cache %q: update: %w", d.Keys.Cache, a.NoLeaseReason)})
	}
	return false
}

// begin tells the readers and the strategy that the loader is about to be called.
func (d *Driver) begin(call loaderCall) {
	loading := miss.Progress{State: miss.Loading, Keys: len(call.flights), Loader: d.plan.Reader}
	for i, f := range call.flights {
		loading.Marker = call.attempts[i].Marker
		f.Status.Set(loading)
	}
	d.storer.BeginLoad(call.attempts)
}

// discard ends the attempts of a load whose result must not be used. Their remaining readers start over.
func (d *Driver) discard(ctx context.Context, call loaderCall) {
	markDiscarded(call.attempts)
	d.release(ctx, call)
	d.fail(call.flights, miss.ErrDropped)
}

// markDiscarded tells the flights that wait for a load that they do not get its result.
func markDiscarded(attempts []*store.Attempt) {
	for _, a := range attempts {
		if a.Claim != nil {
			a.Claim.Result.Discarded = true
		}
	}
}

// prepareResults encodes and measures the loaded results, and offers them to readers that cannot wait for the store.
func (d *Driver) prepareResults(ctx context.Context, call loaderCall) {
	d.logIfHidden(ctx, call.attempts)
	waitsForRedis := slices.ContainsFunc(call.attempts, (*store.Attempt).BoundForRedis)
	for i, a := range call.attempts {
		d.storer.PrepareResult(a)
		d.offerEarly(call.flights[i], a, waitsForRedis)
	}
}

// publish gives the stored results to fail-safe, to other flights of the keys, and to the readers.
func (d *Driver) publish(call loaderCall) {
	for i, a := range call.attempts {
		d.storer.SaveLoadedLastGood(a) // [FailSafe]
		d.storer.Share(a)
		d.Board.Loads.Release(a.Claim)
		d.end(call.flights[i], a.Outcome) // wakes the readers
	}
}

// release gives up the attempts' rights to load: among all nodes, and then in this process.
func (d *Driver) release(ctx context.Context, call loaderCall) {
	d.storer.Unlock(ctx, call.attempts)
	for _, a := range call.attempts {
		d.Board.Loads.Release(a.Claim)
	}
}

// refetch fetches a flight's key again from its primary, after the flight has waited for a lease or a load.
func (d *Driver) refetch(ctx context.Context, f *Flight) {
	f.Status.Set(miss.Progress{State: miss.Fetching})
	if renewed := d.fetcher.TurnToPrimary(&f.Fetch); renewed {
		f.beganAt = d.Board.Clock.Load()
		f.leaseHolder.Store(nil)
	}
	d.fetcher.FetchAfterWait(ctx, &f.Fetch)
}

// fetchLater repeats a fetch in the background. Other readers may have joined the flights, so the deadline of the
// reader that sent the first fetch must not apply.
func (d *Driver) fetchLater(flights []*Flight) {
	d.AddReader()
	d.detach(flights, func(ctx context.Context) {
		d.fetcher.Repeat(ctx, new(fetchRoom).fetchesOf(flights))
		d.resolve(ctx, flights)
	})
}

// confirmRefreshes ends the refreshes that have got their locks, but whose values need no refresh after all. It returns
// the other flights.
func (d *Driver) confirmRefreshes(ctx context.Context, locked loaderCall) loaderCall {
	if d.plan.Rules.Loading != miss.ForRefresh || len(locked.flights) == 0 {
		return locked
	}
	d.storer.FetchLocked(ctx, locked.attempts)
	return locked.keep(func(f *Flight, a *store.Attempt) bool {
		due := d.storer.ConfirmDue(ctx, a, len(locked.attempts))
		if !due {
			d.Board.Loads.Release(a.Claim)
			d.end(f, miss.Outcome{})
		}
		return due
	})
}

// handOver ends the flight of an update with its loaded result, and with what the writer must still find in the key.
// The attempt keeps its marker if the load has failed, or the writer has left.
func (d *Driver) handOver(call loaderCall) {
	if d.plan.Rules.Loading != miss.ForWriter {
		return
	}
	for i, a := range call.attempts {
		if a.Outcome.Err != nil && !a.Outcome.Absent {
			continue
		}
		d.Board.Loads.Release(a.Claim)
		if d.end(call.flights[i], d.storer.OutcomeForWriter(a)) {
			a.PassMarker()
		}
	}
}
