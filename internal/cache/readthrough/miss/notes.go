package miss

import (
	"log/slog"
	"sync/atomic"
)

// Notes are what the reads of one cache record for its operator. Any goroutine may use them.
type Notes struct {
	Counts       Counts
	Rejections   Rejections
	StaleAnswers StaleAnswers

	logger  *slog.Logger
	cache   string
	settled atomic.Uint32 // the set of Mistakes that are logged or excused
}

// NewNotes returns the empty notes of the named cache.
func NewNotes(cache string, logger *slog.Logger) Notes { return Notes{cache: cache, logger: logger} }

// Counts are the pipeline's statistics, except for those that every hit updates. The root package's CacheStats
// documents most of them.
type Counts struct {
	LocalNegatives, LocalStale                     atomic.Uint64
	Coalesced, LeaseWaits                          atomic.Uint64
	RemoteHits, RemoteNegatives, RemoteMisses      atomic.Uint64
	RemoteErrors                                   atomic.Uint64
	Loads, LoadNegatives, LoadErrors, LoadsUnasked atomic.Uint64
	Refreshes, Unstored, FailSafe                  atomic.Uint64
	Announced, Unheld                              atomic.Uint64

	L1OnlyHits   atomic.Uint64 // hits on a loaded value that only L1 holds
	LookedBefore atomic.Uint64 // misses of Pipeline.Cached; the read that follows counts each again
}

// CountPush counts an invalidation from Redis, and whether it found an entry to evict.
func (c *Counts) CountPush(evicted bool) {
	c.Announced.Add(1)
	if !evicted {
		c.Unheld.Add(1)
	}
}
