package localcache

import (
	"math"
	"sync/atomic"
)

// A fill checks the token's generation and inserts the entry. An invalidation increments the generation and removes the
// entry. Each is one short critical section under Cache.mu. Otherwise this could happen:
//
//  1. A fill finds its token's generation current.
//  2. An invalidation increments the generation, and finds no entry to remove.
//  3. The fill inserts the old value, which stays until it expires.

// FillResult is the outcome of [View.Fill].
type FillResult uint8

const (
	// Filled: the value is visible. ristretto decides later whether it stays.
	Filled FillResult = iota
	// FillInvalidated: the key, or another key of its stripe (group of keys), was invalidated after the token was
	// taken.
	FillInvalidated
	// FillEpoch: the shard was not live when the token was taken, or its epoch has ended since.
	FillEpoch
	// FillCapacity: the value is larger than the part of the budget that entries may use, or than 8 GiB.
	FillCapacity
	// FillClosed: the cache or the view is closed.
	FillClosed

	fillResults
)

// String returns "filled", "invalidated", "epoch", "capacity" or "closed".
func (r FillResult) String() string {
	switch r {
	case Filled:
		return "filled"
	case FillInvalidated:
		return "invalidated"
	case FillEpoch:
		return "epoch"
	case FillCapacity:
		return "capacity"
	default:
		return "closed"
	}
}

// Fill stores a value that was fetched after the token was taken. The caller computes deadline from the value's TTL, or
// passes [Never]. cost is the heap in bytes behind the value's pointers, such as the contents of a string or slice. A
// negative cost counts as zero. Fill adds the size of the entry itself, which includes V.
//
// A token for another key counts as invalidated, if Fill can detect it. Either of two overlapping fills of a key may
// win. Once the later of two fills has returned, the earlier value is no longer served. Fill does not wait for
// ristretto.
func (v *View[V]) Fill(k Key, t Token, value V, deadline Instant, cost int64) FillResult {
	result := v.check(k, t, cost)
	if result != Filled {
		return v.refuse(k, t, result)
	}
	e := &entry[V]{value: value}
	return v.put(k, t, &e.header, deadline, cost)
}

// check rejects a fill early, to save work. The authoritative checks come later, under the lock or at the read:
// Cache.insert checks for an invalidation since the token was taken, and reads check the shard's epoch.
func (v *view) check(k Key, t Token, cost int64) FillResult {
	c := v.cache
	switch {
	case v.closed.Load() || c.closed():
		return FillClosed
	case !t.Live() || t.shard.cache != c || t.shard.state().fillEpoch != t.epoch:
		return FillEpoch
	case t.stripe != c.stripe(k) || t.stripe.Load() != t.generation:
		return FillInvalidated
	case v.cost(cost) > maxCost:
		return FillCapacity
	}
	return Filled
}

// refuse counts a fill that check has rejected.
func (v *view) refuse(k Key, t Token, result FillResult) FillResult {
	c := v.cache
	ownShard := t.shard != nil && t.shard.cache == c
	if result == FillEpoch && ownShard && t.shard.Keeps() {
		c.dropKept(k) // the refused value may be newer than k's retained entry, which must not be served after it
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fills[result]++
	return result
}

// put completes a new entry, and stores it.
func (v *view) put(k Key, t Token, e *header, deadline Instant, cost int64) FillResult {
	e.hi, e.lo = k.hi, k.lo
	e.origin = originOf(t.epoch, t.shard.index)
	e.deadline = deadline
	e.seen.Store(uint64(Now()) << hitBits)
	e.view = v.id
	e.weight = weightOf(v.cost(cost))
	return v.cache.insert(e, t, &v.closed)
}

// cost is what the budget is charged for a payload.
func (v *view) cost(payload int64) int64 {
	payload = max(payload, 0)
	if payload > math.MaxInt64-v.overhead {
		return math.MaxInt64
	}
	return v.overhead + payload
}

// insert adds an entry, and counts the fill. It refuses if the cache or the view is closed, or the entry is too large.
// It also refuses if an invalidation has reached the key's stripe (group of keys) since the token t was taken.
func (c *Cache) insert(e *header, t Token, closed *atomic.Bool) (result FillResult) {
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
	c.addToIndex(e)
	c.shedForFill(e, room, slack)
	c.entries++
	c.bytes += e.cost()
	c.window.adapt(e, room)
	c.window.push(e)
	if c.batchDue() {
		c.drainRequests.Give()
	}
	return Filled
}

// addToIndex makes e visible to reads. It replaces the key's older entry, or evicts others if the index has no free
// slot for the key. The caller holds mu.
func (c *Cache) addToIndex(e *header) {
	old := c.index.find(e.key())
	if old == nil {
		for victim := c.index.add(e); victim != nil; victim = c.index.add(e) {
			c.drop(victim, removedCapacity)
			c.evictOriginal(victim, e)
		}
		return
	}
	why := removedReplaced
	if old.deadline != Never && old.deadline <= Now() {
		why = removedExpired
	}
	c.index.replace(old, e) // in one step, so that no read misses
	c.release(old, why)
}

// shedForFill keeps the budget while fills outpace the maintenance goroutine. It drops the LRU window's oldest entries,
// about as many bytes as e adds. A flood of fills then costs hits, but neither memory nor time. The caller holds mu.
//
// The dropped keys do not enter window.rejected. ristretto has not judged them, so a later fill of such a key says
// nothing about the window's size.
func (c *Cache) shedForFill(e *header, room, slack int64) {
	for shed := int64(0); shed < e.cost() && c.window.entries > 0; {
		fits := c.used()+min(e.cost(), slack/2) <= room+slack
		if fits {
			return
		}
		oldest := c.leastRecent()
		shed += oldest.cost()
		c.drop(oldest, removedRejected)
		c.evictOriginal(oldest, e)
		c.backlog.accessed(oldest, 1) // ristretto still counts the miss that led to this entry
	}
}
