package localcache

import (
	"sync/atomic"
	"time"
)

// A fill checks the token's generation and inserts the entry. An invalidation increments the generation and removes the entry.
// Each is one short critical section, so their steps cannot interleave.

// put inserts an entry if its token's generation is current, and counts the fill.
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
	// If the slack is used up, the window sheds as much as this fill adds. A flood then costs hits, but neither memory nor time.
	// A shed key is no ghost: the store has not judged it, so its return says nothing about the right size of the window.
	for shed := int64(0); shed < e.cost() && c.window.entries > 0 && c.used()+min(e.cost(), slack/2) > room+slack; {
		oldest := c.leastRecent()
		shed += oldest.cost()
		c.drop(oldest, removedRejected)
		c.evictOriginal(oldest, e)
		c.backlog.accessed(oldest, 1) // its miss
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

// drop removes an entry from the index, and from the window or the store. The caller holds mu.
func (c *Cache) drop(e *header, why removalReason) {
	c.index.remove(e)
	c.release(e, why)
}

// release takes an entry that has left the index out of the window, or queues its deletion from the store. The caller holds mu.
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

// invalidate increments the generation of the key's stripe and removes the key's entry.
func (c *Cache) invalidate(k Key, cause Cause) (evicted bool) {
	c.beforeLock(k)
	// The stripe and the bucket are seldom in the CPU cache when a push arrives. Loading both before the lock overlaps the two cache misses.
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
		if cause == Broadcast || cause == Local { // a push probably reports the same expiry in Redis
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

// ttlRounding is how long before its entry a key may expire in Redis, which reports TTLs in milliseconds.
const ttlRounding = time.Millisecond
