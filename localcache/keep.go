package localcache

import (
	"sync/atomic"
	"time"
)

// A fill checks the token's generation and inserts the entry. An invalidation increments the generation and removes the
// entry. Each is one short critical section under Cache.mu. Otherwise this could happen:
//
//  1. A fill finds its token's generation current.
//  2. An invalidation increments the generation, and finds no entry to remove.
//  3. The fill inserts the old value, which stays until it expires.

// put inserts an entry, and counts the fill. It refuses if the cache or the view is closed, if the entry is too large,
// or if an invalidation has reached the key's stripe (group of keys) since the token t was taken.
func (c *Cache) put(e *header, t Token, closed *atomic.Bool) (result FillResult) {
	c.beforeLock(e.key())
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { c.fills[result]++ }()
	room, slack := c.room()
	switch {
	case closed.Load() || c.closed():
		return FillClosed
	case t.stripe.Load() != t.generation:
		return FillInvalidated
	case e.cost() > room:
		return FillCapacity
	}
	if old := c.index.find(e.key()); old != nil {
		why := removedReplaced
		if old.deadline != Never && old.deadline <= Now() {
			why = removedExpired
		}
		c.index.replace(old, e) // in one step, so that no read misses
		c.release(old, why)
	} else {
		for victim := c.index.add(e); victim != nil; victim = c.index.add(e) {
			c.drop(victim, removedCapacity)
			c.evictOriginal(victim, e)
		}
	}
	// If fills outpace the maintenance goroutine and exceed the budget, drop as many bytes of the LRU window's oldest
	// entries as this fill adds. A flood of fills then costs hits, but neither memory nor time. The dropped keys do not
	// enter window.rejected: ristretto has not judged them, so their return says nothing about the window's size.
	for shed := int64(0); shed < e.cost() && c.window.entries > 0 && c.used()+min(e.cost(), slack/2) > room+slack; {
		oldest := c.leastRecent()
		shed += oldest.cost()
		c.drop(oldest, removedRejected)
		c.evictOriginal(oldest, e)
		c.backlog.accessed(oldest, 1) // ristretto still counts the miss that led to this entry
	}
	c.entries++
	c.bytes += e.cost()
	c.window.adapt(e, room)
	c.window.push(e)
	if c.batchDue() {
		c.drainRequests.Give()
	}
	return Filled
}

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

// countRemoval updates the statistics for a removed entry. The caller holds mu.
func (c *Cache) countRemoval(e *header, why removalReason) {
	c.entries--
	c.bytes -= e.cost()
	c.removed[why]++
}

// invalidate removes the key's entry. It also increments the invalidation counter of the key's stripe (group of keys),
// so that a fetch in progress cannot fill the old value.
func (c *Cache) invalidate(k Key, cause Cause) (evicted bool) {
	c.beforeLock(k)
	// The key's invalidation counter and index bucket are seldom in the CPU cache when an invalidation arrives. Loading
	// both before the lock overlaps the two CPU cache misses.
	stripe := c.stripe(k)
	stripe.Load()
	c.index.first(k).tags.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed() {
		return false
	}
	stripe.Add(1)
	e := c.index.find(k)
	switch {
	case e == nil && cause == uncounted:
		return false
	case e == nil:
		c.absent[cause]++
		return false
	case e.deadline <= Now().Add(ttlRounding):
		c.drop(e, removedExpired)
		// The entry counts as expired. An invalidation from Redis probably reports that same expiry, so it is not
		// counted. Other invalidations count as having found no entry.
		if cause == Broadcast || cause == Local {
			c.absent[cause]++
		}
	case cause == uncounted:
		c.drop(e, removedReplaced)
	default:
		c.drop(e, removedInvalidated)
		c.evicted[cause]++
	}
	return true
}

// ttlRounding is how much earlier a key may expire in Redis than in L1, because Redis reports TTLs in milliseconds.
const ttlRounding = time.Millisecond
