package localcache

import "slices"

// Fills and invalidations change the index and the LRU window at once, but never wait for ristretto. They queue their
// changes for ristretto in a backlog, which the maintenance goroutine applies in batches.

// A backlog holds the accesses and deletions that ristretto has not received yet. [Cache.mu] guards it.
type backlog struct {
	accesses     []uint64  // ristretto's keys, one for each miss or hit
	deleted      []*header // gone from the index, but still in ristretto
	deletedBytes int64
}

const (
	// batchEntries limits the deletions, and the entries offered for admission, in one batch for ristretto.
	batchEntries = 256

	// maxAccesses limits the hits and misses that wait to be reported to ristretto. Further accesses are dropped.
	maxAccesses = 16 * batchEntries

	// handSpeed is how many entries collectHits visits for each entry that is offered to ristretto for admission.
	handSpeed = 4
)

// accessed queues accesses of e for ristretto's frequency counters.
func (b *backlog) accessed(e *header, times int) {
	for range min(times, maxAccesses-len(b.accesses)) {
		b.accesses = append(b.accesses, e.key().storeKey())
	}
}

// batchDue reports whether the LRU window or the cache has grown enough beyond its size to wake the maintenance
// goroutine. The caller holds mu.
func (c *Cache) batchDue() bool {
	room, slack := c.room()
	windowLimit := c.windowTarget(room) + min(slack/4, batchEntries/2*c.averageCost())
	return c.window.bytes > windowLimit || c.used() > room+slack/2
}

// drainBacklog passes the queued accesses, deletions and new entries to ristretto. It takes a limited number of steps,
// so concurrent fills cannot keep it from returning: they request the next run.
func (c *Cache) drainBacklog() {
	c.mu.Lock()
	steps := 2 * (1 + (c.window.entries+len(c.backlog.deleted))/batchEntries)
	c.mu.Unlock()
	for ; steps > 0 && !c.closed(); steps-- {
		b, ok := c.nextBatch()
		if !ok {
			return
		}
		for _, key := range b.accesses {
			c.store.report(key)
		}
		c.store.cache.UpdateMaxCost(b.maxCost)
		c.store.apply(b.deleted, b.offered)
		if b.last {
			c.store.shrink(b.tolerance)
		}
		c.finishBatch(b)
	}
}

// A batch is what one step of drainBacklog passes to ristretto: accesses, deletions, and new entries for admission.
type batch struct {
	accesses           []uint64
	deleted, offered   []*header
	maxCost, tolerance int64
	last               bool // the backlog has no further deletions
}

// nextBatch takes the next work for ristretto from the backlog and the LRU window, if there is any. Deletions go first:
// they make room, and a late deletion of a key's old entry would remove its new one.
func (c *Cache) nextBatch() (b batch, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.backlog.deleted) == 0 && !c.batchDue() {
		return batch{}, false
	}
	left := max(len(c.backlog.deleted)-batchEntries, 0)
	b.deleted = slices.Clone(c.backlog.deleted[left:])
	b.last = left == 0
	c.backlog.deleted = slices.Delete(c.backlog.deleted, left, len(c.backlog.deleted))
	room, slack := c.room()
	target := c.windowTarget(room)
	if b.last {
		c.backlog.deleted = nil
		for len(b.offered) < batchEntries && c.window.bytes > target {
			e := c.leastRecent()
			c.window.remove(e)
			b.offered = append(b.offered, e)
		}
	}
	// A cache that is at most half full needs no access counts: resize replaces ristretto and its counts before the
	// first eviction.
	if c.halfFull {
		c.collectHits(handSpeed * len(b.offered))
		b.accesses = c.backlog.accesses
	}
	c.backlog.accesses = nil
	// Report an entry's miss only in the next batch, after ristretto has decided on its admission. ristretto admits on
	// a tie, so the keys of a loop or a scan would otherwise keep evicting each other.
	for _, e := range b.offered {
		c.backlog.accessed(e, 1)
	}
	b.maxCost = max(room-min(c.window.bytes, target), 1)
	b.tolerance = slack / 4
	return b, true
}

// finishBatch updates the byte count and the peak size after ristretto has applied a batch.
func (c *Cache) finishBatch(b batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range b.deleted {
		c.backlog.deletedBytes -= e.cost()
	}
	c.peak = max(c.peak, c.entries-c.window.entries)
}

// collectHits takes the hit counts of about n entries, and queues them for ristretto. It cycles through the index page
// by page, like the hand of the CLOCK algorithm. So a hit itself never calls ristretto. The caller holds mu.
func (c *Cache) collectHits(n int) {
	for c.handCredit += n; c.handCredit > 0 && len(c.backlog.accesses) < maxAccesses/2; {
		c.hand = (c.hand + 1) % len(c.index.pages)
		c.handCredit--
		for e := range c.index.pages[c.hand].all {
			c.handCredit--
			if !e.inWindow() {
				c.reportHits(e, e.takeHits(maxHits))
			}
		}
	}
	c.handCredit = min(c.handCredit, 0)
}
