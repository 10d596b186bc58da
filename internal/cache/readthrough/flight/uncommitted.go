package flight

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
)

// A transaction may see uncommitted rows, or an old snapshot. So without Config.CacheInTransaction, only its own reader
// gets what a loader has read in it. That loader normally runs as an unshared load: see
// readthrough/transaction.go. If the cache has not expected the transaction, the load has a lease, which it gives up
// without a result.

// ExpectsTransaction reports whether the loader will probably take the reader's transaction, so that its result could
// not be cached. A wrong guess costs one uncached load, or one lease.
func (d *Driver) ExpectsTransaction() bool {
	return d.plan.Origin == nil && !d.CacheInTransaction && d.Contexts.Any() && d.Borrow().ExpectsTransaction()
}

// leaveToTransaction ends flights without a load. Readers in a transaction then make unshared loads, and the others
// start new flights.
func (d *Driver) leaveToTransaction(flights []*Flight) {
	for _, f := range flights {
		d.Rejections.Note(f.Key, "its loader uses the reader's transaction")
	}
	d.fail(flights, miss.ErrDropped)
}

// mayBeUncommitted reports whether a load for the cache has read a row in its caller's transaction. It also warns if no
// other loads fill the cache.
func (d *Driver) mayBeUncommitted(attempts []*store.Attempt) bool {
	caches := d.plan.Rules.CachesResult()
	if d.CacheInTransaction || !caches && !d.plan.Rules.ExtraLoad {
		return false
	}
	inTx := slices.ContainsFunc(attempts, func(a *store.Attempt) bool {
		return a.Outcome.InTx && errs.Failure(a.Outcome.Err) == nil
	})
	if (inTx || caches) && d.uncached.Note(inTx) {
		d.WarnOnce(miss.OnlyTransactions, "nearcache: a cache is not filled, because its loader uses its callers' "+
			"transactions: read outside them, or set Config.CacheInTransaction "+
			"if they see only the latest committed rows")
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
		d.Board.Loads.Release(a.Claim)
		if errs.Failure(a.Outcome.Err) != nil {
			d.end(call.flights[i], a.Outcome)
			continue
		}
		d.storer.Encode(a)
		d.end(call.flights[i], miss.Outcome{Err: miss.ErrDropped, Private: new(a.Outcome)})
	}
}

// LoadsOnConnection reports whether the loader is known to take the reader's transaction or connection.
func (d *Driver) LoadsOnConnection() bool {
	return d.plan.Origin == nil && d.Contexts.Any() && d.Borrow().UsesConnection()
}
