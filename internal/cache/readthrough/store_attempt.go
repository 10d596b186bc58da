package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// An attempt is one flight's pass through loadAndStore. If another node gets the lease first, the flight may make a new
// attempt later. Only that call of loadAndStore refers to an attempt.
type attempt struct {
	*Fetch
	claim *claim // the right to load the key in this process; nil for a private load

	supersedes *storedValue // with NoMarkers: the stored value that the load replaces, or nil

	original     *status // for a hedged load: the status of the delayed flight
	originalLoad *claim  // for a hedged load without Redis: the delayed load that was running when the attempt began

	began   localcache.Instant // when the loader was called
	validAt uint64             // when the result is known to have been current: see sharedResult.validAt
	start   uint32             // the result of ServerStart at began

	outcome  outcome      // set by setOutcome
	ttlLimit expiry.Limit // set by takeTTLLimits
	encoded  encoded      // set by prepareResult

	// The strategy sets the fields below, and at most one of marker, refreshLock and noLeaseReason.
	marker      string       // the lease in the Redis key, until it is replaced or handed to a writer
	refreshLock *refreshLock // the right to refresh the item

	noLeaseReason error            // why the load has no lease: an outage, another node's lease, or errNoMarkers
	l1Token       localcache.Token // with a noLeaseReason: the permission to cache the result in L1

	replacesL1Only bool // with a noLeaseReason: L1 serves the last load's result until this load ends; see mayReplaceL1Only
}

// leased reports whether the attempt holds the right to load its key among all nodes.
func (a *attempt) leased() bool { return a.marker != "" || a.refreshLock != nil }

func (a *attempt) forgoesLease() bool { return a.noLeaseReason != nil }

// boundForRedis reports whether the attempt's result will be sent to Redis.
func (a *attempt) boundForRedis() bool { return a.leased() || a.unmarked() }

// setOutcome records what the loader has returned.
func (a *attempt) setOutcome(o outcome) { a.outcome = o }

func fetchesOfAttempts(attempts []*attempt) []*Fetch {
	return lists.Map(attempts, func(a *attempt) *Fetch { return a.Fetch })
}

// lostLease reports whether another lease or a value has reached the key first.
func (a *attempt) lostLease() bool { return !a.leased() && a.noLeaseReason == nil }
