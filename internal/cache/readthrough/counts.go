package readthrough

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// Counts are what the pipeline counts off the hit path. The root package's CacheStats documents most of them.
type Counts struct {
	LocalNegatives, LocalStale                     atomic.Uint64
	Coalesced, LeaseWaits                          atomic.Uint64
	RemoteHits, RemoteNegatives, RemoteMisses      atomic.Uint64
	RemoteErrors                                   atomic.Uint64
	Loads, LoadNegatives, LoadErrors, LoadsUnasked atomic.Uint64
	Refreshes, Unstored, FailSafe                  atomic.Uint64
	Announced, Unheld                              atomic.Uint64

	Abandoned atomic.Uint64
	Stuck     atomic.Int64

	LocalUnstored atomic.Uint64 // hits on a value that Redis did not accept
	LookedBefore  atomic.Uint64 // lookups of Cached that the caller repeats
	Changes       atomic.Uint64 // invalidations of any cause
}

// Lookups returns how many reads L1 answered with a value within their bound, how many it did not answer, and how many bypassed it.
// The view counts lookups, and one read can make several, so the repeated ones are subtracted.
func (p *Pipeline) Lookups() (hits, misses, bypasses uint64) {
	less := func(a, b uint64) uint64 { return max(a, b) - b } // the counters are not read at one instant
	n := &p.Counts
	unstored, lookups := n.LocalUnstored.Load(), p.View.Lookups() // first, so that a pause here cannot inflate the results
	others, again := n.LocalNegatives.Load()+n.LocalStale.Load(), p.reader.LookedAgain.Load()
	bypasses = p.reader.Bypassed.Load()
	return less(lookups.Hits+unstored, others), less(lookups.Misses+less(lookups.Stale, again), n.LookedBefore.Load()+bypasses), bypasses
}

// A Rejection says why a fetched or loaded value was not stored.
type Rejection struct {
	Reason string
	At     time.Time
}

// Rejections remembers the last rejection of some keys, for Explain.
type Rejections struct{ lastByKey[Rejection] }

func (r *Rejections) note(k localcache.Key, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(k, Rejection{Reason: reason, At: time.Now()})
}

// Reject records for Explain why a feature does not keep or serve a value.
func (p *Pipeline) Reject(k localcache.Key, reason string) { p.Rejections.note(k, reason) }

// countPush counts a push, which has evicted an entry or has found none.
func (c *Counts) countPush(evicted bool) {
	c.Announced.Add(1)
	if !evicted {
		c.Unheld.Add(1)
	}
}
