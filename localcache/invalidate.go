package localcache

import "time"

// An invalidation increments the generation of its key's stripe, and removes the key's entry. Both happen in one
// critical section under Cache.mu. fill.go shows the race that this prevents.

// Cause is the origin of an invalidation.
type Cause uint8

const (
	// Tracking: the server pushed an invalidation.
	Tracking Cause = iota
	// Broadcast: another node sent one over the bus.
	Broadcast
	// Local: this process wrote.
	Local

	causes
	uncounted // the cause of View.Discard, which the statistics do not count as an invalidation
)

// String returns "tracking", "broadcast" or "local".
func (c Cause) String() string {
	switch c {
	case Tracking:
		return "tracking"
	case Broadcast:
		return "broadcast"
	default:
		return "local"
	}
}

// Invalidate removes k's entry and invalidates all its earlier tokens. No Get that begins after Invalidate returns
// serves a value filled with such a token. It reports whether there was an entry to remove.
func (v *view) Invalidate(k Key, cause Cause) (removed bool) {
	if v.closed.Load() || !v.cache.invalidate(k, cause) {
		return false
	}
	v.cache.recent.add(k, cause)
	return true
}

// Discard is [View.Invalidate] for a change that is no write, such as the caller's own load. It does not count as an
// invalidation, and a removed entry counts as replaced.
func (v *view) Discard(k Key) (removed bool) {
	return !v.closed.Load() && v.cache.invalidate(k, uncounted)
}

// invalidate removes the key's entry. It also increments the generation of the key's stripe (group of keys), so that a
// fetch in progress cannot fill the old value.
func (c *Cache) invalidate(k Key, cause Cause) (removed bool) {
	c.beforeLock(k)
	// The key's generation and index bucket are seldom in the CPU cache when an invalidation arrives. Loading both
	// before the lock overlaps the two CPU cache misses.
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
		c.invalidated[cause]++
	}
	return true
}

// ttlRounding is how much earlier a key may expire in Redis than in L1, because Redis reports TTLs in milliseconds.
const ttlRounding = time.Millisecond
