package dropin

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reply from Redis can show the program a write whose invalidation is still on its way. From then on, L1 must not
// return a value from before that write. For example:
//
//  1. Another process sets key K, and releases a lock. The invalidation of K is on its way.
//  2. This process takes the lock, on a connection other than the tracking connection.
//  3. This process reads K, and L1 returns the old value.
//
// One rule prevents that:
//
//	L1 serves a reply once the watermark has passed the barrier and the last observation of the reply's key.
//
// The watermark is the time up to which L1 has applied all invalidations. The barrier is when the last synchronizing
// command, such as a lock, returned. An observation is a reply from Redis that L1 did not hold. Once the watermark has
// passed both, the invalidation of any write that they revealed has arrived, and has evicted the entry.
//
// A key's latest reply is at least as new as the key's observations. So that reply waits only for the barrier, and not
// at all if it was fetched after the barrier. That is the usual hit.
//
// An MGET that returns a key's cached value is an observation too, because its other keys may reveal a later write.
// But it shows nothing newer than that value, so only the key's other replies wait for it.

// A stamp is a reading of the clock of localcache, made unique. It is later than everything that happened before it was
// taken, even within one tick.
type stamp = int64

// A clock issues unique, increasing stamps. It also holds the barrier: the stamp at which the last lock or other
// synchronizing command returned.
type clock struct {
	barrier atomic.Int64 // every hit reads it, so it has its own cache line
	_       [56]byte

	mu   sync.Mutex
	last atomic.Int64 // the latest stamp
}

func (c *clock) stamp() stamp {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.next()
}

// raiseBarrier sets the barrier to a new stamp. A caller that gets a later stamp sees this barrier.
func (c *clock) raiseBarrier() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.barrier.Store(c.next())
}

// next returns a new stamp. The caller holds mu.
func (c *clock) next() stamp {
	next := max(stamp(localcache.Now()), c.last.Load()) + 1
	c.last.Store(next)
	return next
}

// A risingStamp is an atomic stamp that only increases.
type risingStamp struct{ value atomic.Int64 }

func (r *risingStamp) get() stamp { return r.value.Load() }

func (r *risingStamp) raise(to stamp) {
	for before := r.get(); before < to; before = r.get() {
		r.value.CompareAndSwap(before, to)
	}
}

// A keyOrder holds the stamps that keep the reads of one key from going back in time. Writers hold the lock of the key.
type keyOrder struct {
	observed risingStamp // when Redis last returned something about the key that L1 did not hold

	// changed is like observed, but ignores an MGET that returned the cached value: see entry.refetched. No cached
	// reply of the key is known to have changed after this stamp.
	changed risingStamp

	latest atomic.Int64 // the arrival of the key's latest reply, or noLatest
}

// noLatest means that no cached reply is known to be the latest of its key.
const noLatest stamp = -1

// An arrival records when a reply came from Redis. All keys of one command have the same stamp.
type arrival struct {
	at        stamp
	overtaken bool // the program may already have seen newer data: see Cache.Overtaken
}

// neededWatermark returns the time up to which L1 must have applied all invalidations before it serves a reply. arrived
// is when Redis last returned the reply. A result of 0 means that the reply can be served at once.
func (o *keyOrder) neededWatermark(arrived, barrier stamp) stamp {
	switch {
	case !o.isLatest(arrived):
		return max(barrier, o.observed.get())
	case arrived < barrier:
		return barrier
	}
	return 0
}

func (o *keyOrder) isLatest(arrived stamp) bool { return arrived == o.latest.Load() }

// observe records that Redis has returned something about the key that L1 did not hold.
func (o *keyOrder) observe(at stamp) {
	o.changed.raise(at)
	o.observeUnchanged(at)
	o.forgetLatest()
}

func (o *keyOrder) observeUnchanged(at stamp) { o.observed.raise(at) }

func (o *keyOrder) forgetLatest() { o.latest.Store(noLatest) }

// setLatest stores a reply's arrival time in arrived, and makes that reply the key's latest, which hits without waiting
// for the key's other replies to be confirmed. It does neither if a lock or another reply returned during the fetch
// (a.overtaken). The reply may then be older or newer than the latest reply. If the two are different replies, neither
// counts as the latest afterwards.
func (o *keyOrder) setLatest(arrived *atomic.Int64, a arrival) {
	switch {
	case !a.overtaken:
		arrived.Store(a.at)
		o.latest.Store(a.at)
	case !o.isLatest(arrived.Load()):
		o.forgetLatest()
	}
}

// Stamp returns a new stamp for [Cache.Deliver]. Call it after the reply has arrived.
func (c *Cache) Stamp() int64 { return c.clock.stamp() }

// Synchronize makes later reads see every write that Redis has executed so far, unless Config.Unordered is set.
func (c *Cache) Synchronize(cause Cause) {
	if c.config.Unordered {
		return
	}
	c.clock.raiseBarrier()
	c.countBarrier(cause)
}

// observe records that Redis has answered a read of a key without L1. That reply may reveal a write, so the key's
// cached replies wait for the watermark.
func (c *Cache) observe(key string) {
	k := c.view.Key(key)
	stripe := c.misses.lock(k)
	defer stripe.Unlock()
	if e, _ := c.peek(k); e != nil {
		e.order.observe(c.clock.stamp())
	}
	if running := stripe.running[k]; running != nil {
		running.overtake(c.clock.stamp())
	}
}

// neededFor is keyOrder.neededWatermark for a reply of e. The reply does not wait for the MGETs that have confirmed it.
// Otherwise steady MGETs would stay ahead of the watermark, and the reply would never hit.
func (c *Cache) neededFor(e *entry, reply *CachedReply) stamp {
	arrived, barrier := reply.arrived.Load(), c.clock.barrier.Load()
	if !e.order.isLatest(arrived) && e.mgetsConfirm(reply) {
		return max(barrier, e.order.changed.get())
	}
	return e.order.neededWatermark(arrived, barrier)
}

// inOrder reports whether a reply is known to be no older than the last lock, and than all that Redis has returned
// about its key. It does not read the server's watermark. After false, confirm decides.
func (c *Cache) inOrder(e *entry, reply *CachedReply) bool {
	needed := c.neededFor(e, reply)
	return needed == 0 || reply.confirmed.get() >= needed
}

// confirm reports whether the watermark of s has reached needed, and L1 still holds the candidates. Their replies then
// store that watermark, so that later hits need only inOrder.
func (c *Cache) confirm(s *servers.Server, needed stamp, candidates ...candidate) bool {
	// Read the watermark before the entries. Otherwise an invalidation could evict an entry after its check, and the
	// watermark would then confirm an outdated reply.
	watermark := stamp(s.Shard.AsOf())
	if watermark < needed {
		return false
	}
	for _, found := range candidates {
		current, live := c.peek(found.hash)
		if current != found.entry || !live {
			return false
		}
		found.reply.confirm(watermark)
	}
	return true
}

// catchUp is confirm for a read of keys of one server. If the watermark is too old, Redis answers the read, and a
// background fence may help later ones.
func (c *Cache) catchUp(needed stamp, candidates ...candidate) bool {
	first := candidates[0]
	s := c.servers.Of("", first.key)
	if c.confirm(s, needed, candidates...) {
		return true
	}
	if !s.Shard.Live() { // while tracking is down, only ServeStale answers, even right after a lock
		return c.reader.OnDisconnect == readpolicy.ServeStale
	}
	barrier := c.clock.barrier.Load()
	if stamp(s.Shard.AsOf()) < barrier && first.reply.arrived.Load() < barrier {
		c.counts.behindBarrier.Add(1)
	}
	c.holdBack(s, needed)
	return false
}
