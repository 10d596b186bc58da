package dropin

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// replyCounts are the counters that an ordinary hit does not touch. L1's view counts the hits.
type replyCounts struct {
	refused           atomic.Uint64 // L1 found the key and counted a hit, but the read went to Redis
	behindBarrier     atomic.Uint64 // refused because the read followed a lock or the like too closely
	misses, uncached  atomic.Uint64
	stale, coalesced  atomic.Uint64
	fetched, absent   atomic.Uint64
	announced, unheld atomic.Uint64
}

// CountMiss counts a cacheable read that goes to Redis. TTL and PTTL count as uncached instead, because their replies
// are never stored.
func (c *Cache) CountMiss(parts []string) {
	if TTLUnit(parts) != 0 {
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

// CountCoalesced counts a miss that shares another miss's round trip.
func (c *Cache) CountCoalesced() { c.counts.coalesced.Add(1) }

// Counts holds the reads of the drop-in clients by outcome, and the invalidations that Redis has sent.
type Counts struct {
	Hits, Stale, Misses, Bypassed, Uncached uint64
	Coalesced, Fetched, Absent              uint64
	Announced, Unheld                       uint64
}

// AskedRedis reports whether any read has needed Redis.
func (n Counts) AskedRedis() bool { return n.Misses+n.Bypassed+n.Uncached > 0 }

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

// barrierStats detects when locks and other synchronizing commands cost most hits. After such a command, reads go to
// Redis until L1 has caught up. barrierStats compares the number of those reads with the hits.
type barrierStats struct {
	mu       sync.Mutex
	last     readTotals // at the last comparison
	causes   causeTally // since then
	reported bool
}

type readTotals struct{ hits, behindBarrier int64 }

// barriersPerComparison is the number of synchronizing commands between two comparisons. It is large, so that one burst
// of reads does not cause a warning.
const barriersPerComparison = 128

// count counts a synchronizing command. If a comparison is due, it returns the causes since the last one.
func (b *barrierStats) count(cause Cause) (causes causeTally, due bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.causes.add(cause)
	if b.causes.total < barriersPerComparison {
		return causeTally{}, false
	}
	causes = b.causes
	b.causes = causeTally{}
	return causes, true
}

// compare takes the current totals. It reports true, only once, if locks and the like have sent more reads to Redis
// than L1 has answered since the last comparison. A few such reads are not enough.
func (b *barrierStats) compare(now readTotals) (warns bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	hits, lost := now.hits-b.last.hits, now.behindBarrier-b.last.behindBarrier
	b.last = now
	warns = !b.reported && lost > max(hits, barriersPerComparison/2)
	b.reported = b.reported || warns
	return warns
}

// countBarrier counts a synchronizing command, such as a lock. It warns once if such commands send most reads to Redis.
func (c *Cache) countBarrier(cause Cause) {
	causes, due := c.barrierStats.count(cause)
	if !due {
		return
	}
	warns := c.barrierStats.compare(readTotals{int64(c.Counts().Hits), int64(c.counts.behindBarrier.Load())})
	if warns {
		c.Logger().LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
			"nearcache: ordering takes most hits: reads right after a lock, pop, script, transaction or message "+
				"go to Redis: if no read depends on such a command, as with a rate limiter, "+
				"add the prefix of its keys or channel to Options.UnorderedPrefixes, "+
				"or a longer prefix if locks share that one",
			causes.attributes()...)
	}
}
