package dropin

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reply from Redis can show the program a write whose invalidation is still on its way. From then on, L1 must not
// answer from before that write. One rule ensures that:
//
//	L1 serves a reply once the watermark has passed the barrier and the last observation of the reply's key.
//
// The barrier is when the last synchronizing command returned. An observation is a reply from Redis that L1 did not
// hold. The invalidation of any write that these have shown has then arrived, and has evicted the entry.
//
// A key's latest reply is at least as new as its observations. So it needs only the barrier, and not even that if it
// was fetched later. That is the usual hit.

// A stamp is a reading of the clock of localcache, made unique. It is later than everything that happened before it was
// taken, even within one tick.
type stamp = int64

// A clock issues stamps, and holds the barrier.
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

// next needs mu.
func (c *clock) next() stamp {
	next := max(stamp(localcache.Now()), c.last.Load()) + 1
	c.last.Store(next)
	return next
}

// A risingStamp never goes back.
type risingStamp struct{ value atomic.Int64 }

func (r *risingStamp) get() stamp { return r.value.Load() }

func (r *risingStamp) raise(to stamp) {
	for before := r.get(); before < to; before = r.get() {
		r.value.CompareAndSwap(before, to)
	}
}

// A keyOrder holds the stamps of one key. Writers hold the lock of the key.
type keyOrder struct {
	observed risingStamp // the last observation

	// changed leaves out the observations in which MGET has returned the cached value: see entry.refetched.
	// All replies of the entry have been true since then.
	changed risingStamp

	latest atomic.Int64 // the arrival of the key's latest reply, or noLatest
}

// noLatest means that no cached reply is known to be the latest of its key.
const noLatest stamp = -1

// An arrival is when a reply came from Redis. All keys of one command have the same stamp.
type arrival struct {
	at        stamp
	overtaken bool // see Cache.Overtaken
}

// neededWatermark is the rule of ordering. It returns the watermark that a reply needs, given its last arrival.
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

// setLatest records an arrival in a reply's stamp, and so makes that reply the latest.
// An overtaken reply may be older or newer than the latest one. If they differ, neither is the latest afterwards.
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
func (c *Cache) Synchronize() {
	if c.config.Unordered {
		return
	}
	c.clock.raiseBarrier()
	c.countBarrier()
}

// observe records a read of a key that has bypassed L1.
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

// inOrder reports whether a reply is already known to satisfy the rule. Otherwise the watermark decides: see confirm.
func (c *Cache) inOrder(e *entry, reply *CachedReply) bool {
	needed := e.order.neededWatermark(reply.arrived.Load(), c.clock.barrier.Load())
	return needed == 0 || reply.confirmed.get() >= needed
}

// confirm reports whether L1 still holds the candidates at a watermark of s that is as new as needed.
// Their replies remember that watermark.
func (c *Cache) confirm(s *servers.Server, needed stamp, candidates ...candidate) bool {
	watermark := stamp(s.Shard.AsOf()) // before the entries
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
	if !s.Shard.Live() { // ServeStale gives up the order while the tracking connection is down
		return c.reader.OnDisconnect == readpolicy.ServeStale
	}
	barrier := c.clock.barrier.Load()
	if stamp(s.Shard.AsOf()) < barrier && first.reply.arrived.Load() < barrier {
		c.counts.behindBarrier.Add(1)
	}
	c.holdBack(s, needed)
	return false
}
