package store

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Strategy says how a read locks its loads, and where their results go. The default is LeaseStrategy.
//
//	strategy                 acquires                   stores a loaded result
//	LeaseStrategy            a lease in the key         in Redis, if the lease stands
//	NoMarkersStrategy        nothing                    in Redis, if the key is empty
//	BusOnlyStrategy          nothing                    in L1
//	RefreshStrategy          a lock beside the key      in Redis, if the old value stands
//	UpdateStrategy           a write marker in the key  nowhere: the writer gets the result and the marker
//	NoMarkersUpdateStrategy  nothing                    nowhere: the writer gets the result
//	HedgeStrategy            nothing                    in L1, while the delayed flight waits for a lease
//	NoStoreStrategy          nothing                    nowhere
//	UnsharedLoadStrategy     nothing                    nowhere
//	NoLoadStrategy           never loads
//	CachedOnlyStrategy       never loads
//	RefillStrategy           never loads
//
// Each strategy is one declaration in its feature's file, and names all its steps. Other code never compares
// strategies, but asks their rules.
//
// An outage is not a strategy, because it strikes single keys of a batch. Their attempts have a NoLeaseReason: see
// outage.go.
type Strategy struct {
	miss.Rules

	// locks means that acquire asks Redis for a lease or a lock. Storer.NextStep then says how each attempt goes on.
	// Otherwise all go on to the loader.
	locks bool

	// acquire takes the right to load among all nodes. An attempt whose result only L1 may cache needs a NoLeaseReason.
	acquire func(*Storer, context.Context, []*Attempt)

	// usefulUntil returns until when the result of a load that begins now could serve later readers, or 0 if it cannot.
	// After that instant, a load without a reader is cancelled.
	usefulUntil func(*Storer, *Attempt) localcache.Instant

	// store puts the encoded results where they belong, and leaves no lease or lock behind.
	store func(*Storer, context.Context, []*Attempt)

	// release gives up the leases and locks that remain. It works after ctx has ended, and may be called more than
	// once.
	release func(*Storer, context.Context, []*Attempt)
}

// These are the steps of strategies that have nothing to do in them.

func (*Storer) acquireNothing(context.Context, []*Attempt) {}
func (*Storer) usefulNever(*Attempt) localcache.Instant    { return 0 }
func (*Storer) storeNothing(context.Context, []*Attempt)   {}
func (*Storer) releaseNothing(context.Context, []*Attempt) {}

// NoStoreStrategy is the strategy of a read that stores nothing: one with NoStore or BypassRedis, and those of audits.
var NoStoreStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForCaller},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// NoLoadStrategy is the strategy of NoLoad. The read has no loader, but the database may still have an item that Redis
// lacks. So such a key is ErrNotCached, and not ErrNotFound.
var NoLoadStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForCaller, NoLoad: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// CachedOnlyStrategy is the strategy of a read without a loader in a cache with LoadPerCall. Its miss is ErrNotCached
// too. Unlike NoLoad, it shares its fetch, waits for a running load, and fills L1. It starts no refresh, and no reader
// with a loader joins its fetch.
//
// Where another reader would start a second or a hedged load, this read returns ErrNotCached, or ErrUnavailable during
// an outage. It waits until its deadline for a slow load, but not for one without a lease that began over MaxStaleness
// ago. A Fresh read, or a fetch that overlaps the start of such a load, also hides it from later readers.
var CachedOnlyStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForAllReaders, FillsL1: true, NoLoad: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}

// RefillStrategy rereads the entries of L1 after a reconnect. Its reads have no loader.
var RefillStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForCaller, FillsL1: true},
	acquire:     (*Storer).acquireNothing,
	usefulUntil: (*Storer).usefulNever,
	store:       (*Storer).storeNothing,
	release:     (*Storer).releaseNothing,
}
