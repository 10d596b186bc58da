package readthrough

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// A transaction may see uncommitted rows, or an old snapshot. So without Config.CacheInTransaction, only its own reader
// gets what a loader has read in it. That loader normally runs as an unshared load: see transaction.go. If the cache
// has not expected the transaction, the load has a lease, which it gives up without a result.

// expectsTransaction reports whether the loader will probably take the reader's transaction, so that its result could
// not be cached. A wrong guess costs one uncached load, or one lease.
func (d *Driver) expectsTransaction() bool {
	return d.plan.origin == nil && !d.CacheInTransaction && d.Contexts.Any() && d.borrow().ExpectsTransaction()
}

// leaveToTransaction ends flights without a load. Readers in a transaction then make unshared loads, and the others
// start new flights.
func (d *Driver) leaveToTransaction(flights []*flight) {
	for _, f := range flights {
		d.Rejections.note(f.Key, "its loader uses the reader's transaction")
	}
	d.fail(flights, errDropped)
}

// mayBeUncommitted reports whether a load for the cache has read a row in its caller's transaction. It also warns if no
// other loads fill the cache.
func (d *Driver) mayBeUncommitted(attempts []*attempt) bool {
	caches := d.plan.rules.cachesResult()
	if d.CacheInTransaction || !caches && !d.plan.rules.extraLoad {
		return false
	}
	inTx := slices.ContainsFunc(attempts, func(a *attempt) bool {
		return a.outcome.inTx && errs.Failure(a.outcome.err) == nil
	})
	if (inTx || caches) && d.uncached.Note(inTx) {
		d.WarnOnce(OnlyTransactions, "nearcache: a cache is not filled, because its loader uses its callers' "+
			"transactions: read outside them, or set Config.CacheInTransaction if they see only the latest committed rows")
	}
	return inTx && caches
}

// keepPrivate ends the attempts of a load in a transaction. The reader whose loader has run gets the results, and the
// others start over. A failure names its own transaction, so it is published as usual.
//
// loadAndStore gives up the leases afterwards, so that a slow Redis does not hold back the results.
func (d *Driver) keepPrivate(call loaderCall) {
	markDiscarded(call.attempts)
	for i, a := range call.attempts {
		d.Board.loads.Release(a.claim)
		if errs.Failure(a.outcome.err) != nil {
			d.end(call.flights[i], a.outcome)
			continue
		}
		d.storer.encode(a)
		d.end(call.flights[i], outcome{err: errDropped, private: new(a.outcome)})
	}
}

// loadsOnConnection reports whether the loader is known to take the reader's transaction or connection.
func (d *Driver) loadsOnConnection() bool {
	return d.plan.origin == nil && d.Contexts.Any() && d.borrow().UsesConnection()
}
