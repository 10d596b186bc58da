package localcache

import (
	"maps"
	"math"
	"time"
)

// sweepInterval is the time between two scans for expired entries, so it bounds how long they occupy memory: see
// hasOutlived. A scan of a million entries takes about 0.1 s. A slow scan extends the interval to sweepShare times its
// own duration.
const (
	sweepInterval = 10 * time.Second
	sweepShare    = 100
)

// sweep removes every entry that is of no further use. Reads remove nothing, because the fill that follows a miss
// replaces the dead entry.
func (c *Cache) sweep() {
	c.shardsMu.Lock()
	closedViews := maps.Clone(c.closedViews)
	c.shardsMu.Unlock()
	now := Now()
	for _, p := range c.pages() {
		if !c.visit(p, func(e *header) { c.sweepEntry(e, now, closedViews) }) {
			return
		}
		if signaled(c.drainRequests) {
			c.drainBacklog()
		}
	}
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	for id := range closedViews {
		delete(c.closedViews, id)
	}
}

// sweepEntry removes an entry that is of no further use. For a live entry, it lowers a saturated hit count, so
// that only entries that are still read rank first in [Shard.Kept].
func (c *Cache) sweepEntry(e *header, now Instant, closedViews map[uint32]struct{}) {
	table := c.shards.Load()
	_, viewClosed := closedViews[e.view]
	switch {
	case table.hasOutlived(e, now):
		c.drop(e, removedExpired)
	case viewClosed || !table.retains(e.origin):
		c.drop(e, removedFlushed)
	case e.hits() == maxHits:
		c.reportHits(e, e.takeHits(1))
	}
}

// retains reports whether an entry is of its shard's epoch, or is kept from before a disconnect. t may be nil.
func (t *shardTable) retains(o origin) bool { return t != nil && (t.has(o) || t.keeps(o)) }

// hasOutlived reports whether an entry has expired, and is of no use to [View.Former] either. The entries of a shard
// without a watermark expire early only because nothing confirms them, so they stay until they are a sweepInterval
// old. t may be nil.
func (t *shardTable) hasOutlived(e *header, now Instant) bool {
	if now < e.deadline {
		return false
	}
	isUnconfirmed := t != nil && t.has(e.origin) && (*t)[e.origin.shard()].asOf == math.MinInt64
	return !isUnconfirmed || now.Sub(e.filled()) >= sweepInterval
}
