package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/localcache"
)

// A strategy says how a read locks its loads, and where their results go. The default is leaseStrategy.
//
//	strategy                 acquires                   stores a loaded result
//	leaseStrategy            a lease in the key         in Redis, if the lease stands
//	noMarkersStrategy        nothing                    in Redis, if the key is empty
//	busOnlyStrategy          nothing                    in L1
//	refreshStrategy          a lock beside the key      in Redis, if the old value stands
//	updateStrategy           a write marker in the key  nowhere: the writer gets the result and the marker
//	noMarkersUpdateStrategy  nothing                    nowhere: the writer gets the result
//	hedgeStrategy            nothing                    in L1, while the delayed flight waits for a lease
//	noStoreStrategy          nothing                    nowhere
//	unsharedLoadStrategy     nothing                    nowhere
//	noLoadStrategy           never loads
//	cachedOnlyStrategy       never loads
//	refillStrategy           never loads
//
// Each strategy is one declaration in its feature's file, and names all its steps. Other code never compares
// strategies, but asks their rules.
//
// An outage is not a strategy, because it strikes single keys of a batch. Their attempts have a noLeaseReason: see
// outage.go.
type strategy struct {
	rules

	// locks means that acquire asks Redis for a lease or a lock. stepAfterLease then says how each attempt goes on.
	// Otherwise all go on to the loader.
	locks bool

	// acquire takes the right to load among all nodes. An attempt whose result only L1 may cache needs a noLeaseReason.
	acquire func(*Storer, context.Context, []*attempt)

	// usefulUntil returns until when the result of a load that begins now could serve later readers, or 0 if it cannot.
	// After that instant, a load without a reader is cancelled.
	usefulUntil func(*Storer, *attempt) localcache.Instant

	// store puts the encoded results where they belong, and leaves no lease or lock behind.
	store func(*Storer, context.Context, []*attempt)

	// release gives up the leases and locks that remain. It works after ctx has ended, and may be called more than
	// once.
	release func(*Storer, context.Context, []*attempt)
}

// These are the steps of strategies that have nothing to do in them.

func (*Storer) acquireNothing(context.Context, []*attempt) {}
func (*Storer) usefulNever(*attempt) localcache.Instant    { return 0 }
func (*Storer) storeNothing(context.Context, []*attempt)   {}
func (*Storer) releaseNothing(context.Context, []*attempt) {}

// noStoreStrategy is the strategy of a read that stores nothing: one with NoStore or BypassRedis, and those of audits.
var noStoreStrategy = strategy{
	rules:       rules{loading: forCaller},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// noLoadStrategy is the strategy of NoLoad. The read has no loader, but the database may still have an item that Redis
// lacks. So such a key is ErrNotCached, and not ErrNotFound.
var noLoadStrategy = strategy{
	rules:       rules{loading: forCaller, noLoad: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// cachedOnlyStrategy is the strategy of a read without a loader in a cache with LoadPerCall. Its miss is ErrNotCached
// too. Unlike NoLoad, it shares its fetch, waits for a running load, and fills L1. It starts no refresh, and no reader
// with a loader joins its fetch.
//
// Where another reader would start a second or a hedged load, this read returns ErrNotCached, or ErrUnavailable during
// an outage. It waits until its deadline for a slow load, but not for one without a lease that began over MaxStaleness
// ago. A Fresh read, or a fetch that overlaps the start of such a load, also hides it from later readers.
var cachedOnlyStrategy = strategy{
	rules:       rules{loading: forAllReaders, fillsL1: true, noLoad: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// refillStrategy rereads the entries of L1 after a reconnect. Its reads have no loader.
var refillStrategy = strategy{
	rules:       rules{loading: forCaller, fillsL1: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}
