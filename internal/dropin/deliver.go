package dropin

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// Deliver passes the reply to a miss to the cache, which may store it. Call it before the program sees the reply. reply
// is nil for an error that L1 does not store. arrived is from [Cache.Stamp], and is the same for all keys of one
// command.
//
// Deliver returns when the reply expires, or 0 if that is unknown, and the reply that L1 now holds, if any.
func (c *Cache) Deliver(m *Miss, reply *Reply, arrived int64) (deadline localcache.Instant, held *CachedReply) {
	if reply != nil && m.ttlUnit == 0 {
		c.CountReply(reply.absent())
	}
	if unused := m.unusedCommands(); unused > 0 {
		c.allowance.grant(unused)
	}
	stripe := c.misses.lock(m.hash)
	defer stripe.Unlock()
	a := arrival{at: arrived, overtaken: c.Overtaken(m)}
	e, live := c.peek(m.hash)
	comparison := notCached
	if live && reply != nil {
		comparison, held = c.compare(e, m, reply)
	}
	// A new reply marks the key's other running misses as overtaken: they may return older data, so L1 serves their
	// replies only after the watermark has caught up. A copy of the key's latest cached reply shows nothing new, so it
	// marks none. Otherwise, under steady concurrent misses, each miss would overtake the next.
	lateCopy := comparison == sameReply && a.overtaken && !m.element && e.order.isLatest(held.arrived.Load())
	if !lateCopy {
		m.running.overtake(arrived)
	}
	switch comparison {
	case sameTTL:
		e.refetchedTTL(a)
		return 0, nil
	case sameReply:
		c.countHeldBack(stripe, e, m, reply)
		e.refetched(held, a, m.element, reply.absent())
		return held.deadline, held
	case samePart:
		return c.refetchedPart(e, m, reply, a)
	case different: // the key has changed, and its invalidation has not arrived yet
		c.Invalidate(m.Key, localcache.Local)
	}
	if e != nil {
		e.order.observe(arrived)
	}
	c.countDemand(stripe, m, reply)
	if !m.Fills {
		return 0, nil
	}
	c.admission.countFill(m.hash, m.command, m.element)
	return c.fill(m, reply, a)
}

// A comparison says whether a reply from Redis matches what L1 holds for the same command.
type comparison uint8

const (
	notCached comparison = iota
	sameReply
	sameTTL
	samePart // the copy of the whole key has the same reply
	different
)

// compare compares a reply from Redis with the key's entry. For sameReply, it also returns the cached reply.
func (c *Cache) compare(e *entry, m *Miss, reply *Reply) (comparison, *CachedReply) {
	if m.ttlUnit != 0 {
		if e.expiry.predicts(m, reply) {
			return sameTTL, nil
		}
		return different, nil
	}
	now := localcache.Now()
	if held := e.unexpired(m.command, now); held != nil {
		if held.equal(reply, c.config.Messages) {
			return sameReply, held
		}
		return different, nil
	}
	switch w := e.wholeOf(m.part, now, m.ttl); {
	case w == nil || !m.part.hasUsualType(reply):
		return notCached, nil
	case w.equal(m.parts, reply, c.config.Messages):
		return samePart, nil
	}
	return different, nil
}

// briefTTL limits how long L1 caches a reply that may change without an invalidation. A shorter MaxStaleness applies
// instead.
const briefTTL = time.Second

// lifetime returns how long L1 may cache a reply, counted from the start of its miss. PTTL ran after that start, so the
// reply expires in L1 no later than in Redis. brief means that the reply may change without an invalidation.
func (c *Cache) lifetime(m *Miss, reply *Reply) (left time.Duration, brief bool) {
	left, brief = m.fieldTTL(&c.fieldSupport, reply)
	brief = brief || reply.Unidentified
	return c.limitLifetime(m, left, brief), brief
}

// limitLifetime shortens the lifetime that a reply's fields allow to the TTL of the key, and that of a brief reply.
func (c *Cache) limitLifetime(m *Miss, left time.Duration, brief bool) time.Duration {
	if brief {
		left = min(left, briefTTL, c.staleness)
	}
	if m.PTTL >= 0 {
		left = min(left, l2.TTL(m.PTTL))
	}
	return left
}

// stillTracked reports whether the key's next change will be pushed by the server that replied, whose shard is from.
func (c *Cache) stillTracked(m *Miss, from *localcache.Shard) bool {
	return m.token.Of(from) && !m.Server.Degraded() && c.Tracks(m.Key)
}

// sizeOf returns the heap bytes that a reply points to.
func (c *Cache) sizeOf(reply *Reply) int64 {
	if reply.Message != nil {
		return c.config.Messages.Size(*reply.Message)
	}
	return reply.Size
}

// fill stores a reply in L1, unless the reply has expired, the key was invalidated meanwhile, or it is not tracked. The
// caller holds the lock of the key.
func (c *Cache) fill(m *Miss, reply *Reply, a arrival) (deadline localcache.Instant, held *CachedReply) {
	if reply == nil || m.PTTLErr != nil {
		return 0, nil
	}
	if otherType := m.element && reply.absent() && m.PTTL != l2.AbsentKey; otherType {
		return 0, nil
	}
	left, brief := c.lifetime(m, reply)
	deadline = m.began.Add(left)
	if left <= 0 || !c.stillTracked(m, reply.Shard) {
		return deadline, nil
	}
	e, held := reserve(c.view, m.hash, m.token, m.command, c.sizeOf(reply), deadline, bytesPerKey(c.config.MaxBytes))
	if e == nil {
		return deadline, nil
	}
	held.setContent(reply, c.config.Messages)
	if brief {
		held.mark(isBrief)
	}
	e.order.observe(m.running.lastArrival.get()) // includes replies that arrived while the key had no entry
	e.filled(held, m.PTTL, a, c.touch.Round())
	accepted := publish(c.view, m.hash, m.token, e, held)
	if !accepted {
		return deadline, nil
	}
	return deadline, held
}
