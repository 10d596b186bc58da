package localcache

import (
	"maps"
	"time"
)

// sweepInterval is the time between two scans for expired entries, so it bounds how long they occupy memory. A scan of
// a million entries takes about 0.1 s. A slow scan extends the interval to sweepShare times its own duration.
const (
	sweepInterval = 10 * time.Second
	sweepShare    = 100
)

// sweep removes every entry that can never be served again. Reads remove nothing, because the fill that follows a miss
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

// sweepEntry removes an entry that can never be served again. For a live entry, it lowers a saturated hit count, so
// that only entries that are still read rank first in [Shard.Kept].
func (c *Cache) sweepEntry(e *header, now Instant, closedViews map[uint32]struct{}) {
	table := c.shards.Load()
	_, viewClosed := closedViews[e.view]
	epochOver := table == nil || !table.has(e.origin) && !table.keeps(e.origin)
	switch {
	case e.deadline <= now:
		c.drop(e, removedExpired)
	case viewClosed || epochOver:
		c.drop(e, removedFlushed)
	case e.hits() == maxHits:
		c.reportHits(e, e.takeHits(1))
	}
}
