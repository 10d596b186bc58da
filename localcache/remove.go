package localcache

// removalReason says why an entry was removed from the cache.
type removalReason uint8

const (
	removedCapacity    removalReason = iota // evicted to make room
	removedExpired                          // its deadline had passed
	removedRejected                         // not admitted by ristretto, or dropped from the window in a flood of fills
	removedInvalidated                      // by Invalidate
	removedFlushed                          // its epoch has ended, or its view or cache was closed
	removedReplaced                         // a later fill took its place
	removalReasons
)

// drop removes an entry from the index, and from the LRU window or ristretto. The caller holds mu.
func (c *Cache) drop(e *header, why removalReason) {
	c.index.remove(e)
	c.release(e, why)
}

// release takes an entry that has left the index out of the LRU window, or queues its deletion from ristretto. The
// caller holds mu.
func (c *Cache) release(e *header, why removalReason) {
	if e.inWindow() {
		c.window.remove(e)
	} else {
		c.backlog.deleted = append(c.backlog.deleted, e)
		c.backlog.deletedBytes += e.cost()
	}
	c.countRemoval(e, why)
}

// onStoreExit removes an entry that ristretto has evicted or rejected from the index, so that reads miss it.
func (c *Cache) onStoreExit(e *header, why removalReason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.index.has(e) {
		return
	}
	c.index.remove(e)
	c.countRemoval(e, why)
	c.evictOriginal(e, nil)
	if why == removedRejected {
		c.window.rejected.add(e.key())
	} else {
		c.window.evicted.add(e.key())
	}
}

// countRemoval updates the statistics for a removed entry. The caller holds mu.
func (c *Cache) countRemoval(e *header, why removalReason) {
	c.entries--
	c.bytes -= e.cost()
	c.removed[why]++
}
