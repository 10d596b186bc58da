package dropin

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// An expiry is the time at which an entry's key expires in Redis, from which L1 answers TTL and PTTL. It records its
// own arrival from Redis (see order.go), because an unchanged value does not prove an unchanged TTL.
type expiry struct {
	instant atomic.Int64 // a localcache.Instant, neverExpires or keyAbsent
	arrived atomic.Int64 // when Redis last returned the TTL, like CachedReply.arrived
}

const (
	neverExpires = math.MaxInt64
	keyAbsent    = math.MinInt64
)

// set sets the expiry from a reply to PTTL.
func (e *expiry) set(pttl int64) {
	switch {
	case pttl >= 0:
		e.instant.Store(int64(localcache.Now().Add(l2.TTL(pttl))))
	case pttl == l2.AbsentKey:
		e.instant.Store(keyAbsent)
	default:
		e.instant.Store(neverExpires)
	}
}

// forgetArrival stops the expiry from counting as the key's latest reply, so TTL and PTTL hit only after the watermark
// has caught up.
func (e *expiry) forgetArrival() { e.arrived.Store(0) }

// remaining returns the TTL as go-redis has it: rounded to unit, -1 without an expiry, and -2 without a key.
func (e *expiry) remaining(unit time.Duration) time.Duration {
	switch instant := e.instant.Load(); instant {
	case neverExpires:
		return -1
	case keyAbsent:
		return -2
	default:
		return max(localcache.Instant(instant).Sub(localcache.Now()), 0).Round(unit)
	}
}

// predicts reports whether Redis's reply to TTL or PTTL matches the cached expiry, allowing for rounding and network
// delay.
func (e *expiry) predicts(m *Miss, reply *Reply) bool {
	const jitter = 50 * time.Millisecond
	got, ok := reply.ttl(m.ttlUnit)
	predicted := e.remaining(time.Millisecond)
	if got < 0 || predicted < 0 {
		return ok && got == predicted
	}
	return ok && (got-predicted).Abs() <= m.ttlUnit/2+localcache.Now().Sub(m.began)+jitter
}

// ttl returns a reply to TTL or PTTL in the form of expiry.remaining.
func (r *Reply) ttl(unit time.Duration) (ttl time.Duration, ok bool) {
	if r.Message == nil {
		ttl, ok = r.Value.(time.Duration)
		return ttl, ok
	}
	n, err := r.Message.AsInt64()
	if n > 0 {
		return time.Duration(n) * unit, true
	}
	return time.Duration(n), err == nil
}

// lookupTTL continues Lookup for TTL or PTTL. It makes a reply for both client libraries from the key's expiry.
func (c *Cache) lookupTTL(ctx context.Context, found candidate, unit time.Duration, q *Query) *CachedReply {
	e := found.entry
	found.reply = &e.first // a watermark that confirms one reply confirms the whole entry
	needed := e.order.neededWatermark(e.expiry.arrived.Load(), c.clock.barrier.Load())
	if !c.mayServe(ctx, found, needed, q) {
		return nil
	}
	left := e.expiry.remaining(unit)
	n := int64(left)
	if left > 0 {
		n = int64(left / unit)
	}
	found.reply = &CachedReply{message: c.config.Messages.Integer(n, e.first.deadline), value: left}
	found.reply.mark(wasHit) // this reply was computed, not fetched, so its hit must not count as a useful fill
	return c.serve(&found)
}
