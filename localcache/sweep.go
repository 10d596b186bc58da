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

// maintain is the maintenance goroutine: it removes expired entries, and passes fills and deletions on to ristretto. No
// other goroutine calls ristretto.
func (c *Cache) maintain() {
	defer func() {
		c.store.close()
		c.store = nil
	}()
	timer := time.NewTimer(sweepInterval)
	defer timer.Stop()
	for {
		sweep, waiting := false, false
		select {
		case <-c.stop:
			return
		case <-c.drainRequests:
		case <-c.waitBegins:
			waiting = true
		case <-c.sweepRequests:
			sweep = true
		case <-timer.C:
			sweep = true
		}
		signaled(c.drainRequests) // discard a pending request, because drainBacklog runs below
		// Remove expired and outdated entries first, so that they do not compete with new entries for admission.
		if signaled(c.sweepRequests) || sweep {
			start := Now()
			c.sweep()
			timer.Reset(max(sweepInterval, sweepShare*Now().Sub(start)))
		}
		c.resize()
		c.drainBacklog()
		if waiting {
			c.waitEnds <- struct{}{}
		}
	}
}

// signaled takes a pending request, if there is one.
func signaled(requests <-chan struct{}) bool {
	select {
	case <-requests:
		return true
	default:
		return false
	}
}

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

// pages returns a snapshot of the index's list of pages.
func (c *Cache) pages() []*page {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index.snapshot()
}

// visit calls each for the entries of a page under mu, so fills and invalidations wait for one page only. It returns
// false if the cache is closed.
func (c *Cache) visit(p *page, each func(*header)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	split := c.index.pages[p.number] != p // A page that was split is an outdated copy, which may list removed entries.
	for e := range p.all {
		if !split || c.index.has(e) {
			each(e)
		}
	}
	return !c.closed()
}

// sweepEntry removes an entry that can never be served again. For a live entry, it lowers a saturated hit count, so
// that only entries that are still read rank first in [Shard.Kept].
func (c *Cache) sweepEntry(e *header, now Instant, closedViews map[uint32]struct{}) {
	table := c.shards.Load()
	_, closed := closedViews[e.view]
	switch {
	case e.deadline <= now:
		c.drop(e, removedExpired)
	case closed || table == nil || !table.has(e.origin) && !table.keeps(e.origin):
		c.drop(e, removedFlushed)
	case e.hits() == maxHits:
		c.reportHits(e, e.takeHits(1))
	}
}
