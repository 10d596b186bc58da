package dropin

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// replyCounts are counted off the path of a hit.
type replyCounts struct {
	refused           atomic.Uint64 // the view counted a hit, but the entry did not answer
	behindBarrier     atomic.Uint64 // refused because of the barrier
	misses, uncached  atomic.Uint64
	stale, coalesced  atomic.Uint64
	fetched, absent   atomic.Uint64
	announced, unheld atomic.Uint64
}

// CountMiss counts a cacheable read that goes to Redis. TTL and PTTL never fill, so they are no misses.
func (c *Cache) CountMiss(parts []string) {
	if cmdinfo.TTLUnit(parts) != 0 {
		c.counts.uncached.Add(1)
	} else {
		c.counts.misses.Add(1)
	}
}

// CountReply counts the reply to a miss.
func (c *Cache) CountReply(absent bool) {
	if absent {
		c.counts.absent.Add(1)
	} else {
		c.counts.fetched.Add(1)
	}
}

// CountUncached counts reads that L1 cannot answer.
func (c *Cache) CountUncached(reads int) { c.counts.uncached.Add(uint64(reads)) }

// CountCoalesced counts a miss that has joined a flight.
func (c *Cache) CountCoalesced() { c.counts.coalesced.Add(1) }

// Counts are the reads of the drop-in clients by what answered them, and the pushes.
type Counts struct {
	Hits, Stale, Misses, Bypassed, Uncached uint64
	Coalesced, Fetched, Absent              uint64
	Announced, Unheld                       uint64
}

// Counts returns the totals since the cache was made.
func (c *Cache) Counts() Counts {
	n := &c.counts
	skipped, bypassed := n.refused.Load()+n.stale.Load(), c.reader.Bypassed.Load()
	return Counts{
		Hits:      max(c.view.Lookups().Hits, skipped) - skipped,
		Stale:     n.stale.Load(),
		Misses:    max(n.misses.Load(), bypassed) - bypassed,
		Bypassed:  bypassed,
		Uncached:  n.uncached.Load(),
		Coalesced: n.coalesced.Load(),
		Fetched:   n.fetched.Load(),
		Absent:    n.absent.Load(),
		Announced: n.announced.Load(),
		Unheld:    n.unheld.Load(),
	}
}

// barrierStats compare the hits with the reads that barriers have sent to Redis, over the recent barriers.
type barrierStats struct {
	barriers atomic.Uint64

	mu       sync.Mutex
	last     readTotals // at the last comparison
	reported bool
}

type readTotals struct{ hits, behindBarrier int64 }

// barriersPerComparison is large, so that one burst of reads does not decide a comparison.
const barriersPerComparison = 128

// count counts a barrier, and reports whether a comparison is due.
func (b *barrierStats) count() (due bool) { return b.barriers.Add(1)%barriersPerComparison == 0 }

// compare takes the current totals, and reports true the first time that barriers have cost most hits.
func (b *barrierStats) compare(now readTotals) (warns bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	hits, lost := now.hits-b.last.hits, now.behindBarrier-b.last.behindBarrier
	b.last = now
	warns = !b.reported && lost > max(hits, barriersPerComparison/2)
	b.reported = b.reported || warns
	return warns
}

// countBarrier counts a barrier, and warns once if barriers cost most hits.
func (c *Cache) countBarrier() {
	due := c.barrierStats.count()
	if !due {
		return
	}
	warns := c.barrierStats.compare(readTotals{int64(c.Counts().Hits), int64(c.counts.behindBarrier.Load())})
	if warns {
		c.Logger().WarnContext(usercode.Advice(context.Background()),
			"nearcache: ordering takes most hits: reads right after a lock, pop, script, transaction or message "+
				"go to Redis: if no read depends on such a command, as with a rate limiter, "+
				"add the prefix of its keys or channel to Options.UnorderedPrefixes")
	}
}
