package dropin

import (
	"context"
	"errors"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// Hit is the fast path of Lookup, for the default staleness bound and no loadcall.Mark. After nil, call Lookup.
func (c *Cache) Hit(parts []string, at int, ttl time.Duration) *CachedReply {
	return c.hit(parts, at, ttl, forever)
}

// hit repeats the start of Lookup without a Query, which would add a third to the time of a hit.
// checked is when the client last reached the tracked server.
func (c *Cache) hit(parts []string, at int, ttl time.Duration, checked localcache.Instant) *CachedReply {
	k, now := c.view.Key(parts[at]), localcache.Now()
	notBefore := now.Add(-c.staleness)
	if checked < notBefore {
		return nil
	}
	value, result := c.view.Get(k, now, notBefore)
	if result != localcache.Hit {
		return nil
	}
	e := *value
	reply := c.findInOrder(e, parts, at, now, ttl)
	if reply == nil || c.bypassesL1.Load() {
		c.counts.refused.Add(1)
		return nil
	}
	if !reply.is(wasHit) || c.touch.Wants(&e.lastTouch) { // inlined test, so that most hits skip the call
		c.recordHit(parts[at], k, e, reply)
	}
	return reply
}

// Lookup returns the cached reply for a command with the key parts[at], or nil if Redis must answer. After an error,
// the read must fail instead of going to Redis. The reply may be a copy of the whole key that is younger than ttl, so
// read it with [CachedReply.MessageFor].
func (c *Cache) Lookup(ctx context.Context, parts []string, at int, ttl time.Duration, q *Query) (*CachedReply, error) {
	key := parts[at]
	k := c.view.Key(key)
	value, result := c.view.Get(k, q.Began, q.NotBefore)
	if result == localcache.Hit {
		e := *value
		if reply := c.findInOrder(e, parts, at, q.Began, ttl); reply != nil && c.allows(ctx, reply, q) {
			if !reply.is(wasHit) || c.touch.Wants(&e.lastTouch) { // inlined test, so that most hits skip the call
				c.recordHit(key, k, e, reply)
			}
			return reply, nil
		}
	}
	found := candidate{key: key, hash: k}
	err := c.lookAgain(&found, q, value, result)
	if found.entry == nil {
		return nil, err
	}
	reply := c.lookupIn(ctx, found, parts, at, ttl, q)
	if reply == nil {
		c.counts.refused.Add(1)
	}
	return reply, nil
}

// findInOrder returns the reply or the copy that answers a command and is known to be in order, or nil.
func (c *Cache) findInOrder(e *entry, parts []string, at int, now localcache.Instant, ttl time.Duration) *CachedReply {
	if _, copied := e.first.value.(*whole); copied { // first, which saves its hits a search of the replies
		if reply := e.findWhole(parts, now, ttl); reply != nil && c.inOrder(e, reply) {
			return reply
		}
	}
	if reply := e.find(parts, at, now); reply != nil && c.inOrder(e, reply) {
		return reply
	}
	return nil
}

// A candidate is an entry that is fresh enough for a read, or that ServeStale allows. It may still lack the command's
// reply, or have to wait for the watermark after a lock: see order.go. L1's view has already counted it as a hit.
type candidate struct {
	entry *entry
	reply *CachedReply // the entry's reply to the read's command
	key   string
	hash  localcache.Key
	stale bool
}

var errNotAwaited = errors.New("nearcache: the fence runs in the background")

// lookAgain turns the result of View.Get into a candidate. For a result other than a hit, readpolicy.Reader applies
// Options.OnDisconnect. found.entry stays nil if Redis must answer.
func (c *Cache) lookAgain(found *candidate, q *Query, value **entry, result localcache.Result) error {
	if result == localcache.Hit {
		found.entry = *value
		return nil
	}
	if c.Closed() {
		return rueidis.ErrClosing
	}
	s := c.servers.Of("", found.key)
	if s.Degraded() || !c.Tracks(found.key) {
		return nil
	}
	policy := q.Query
	policy.Bounded = q.Bounded && q.acceptsStale == nil
	value, result, asOf, err := c.reader.LookAgain(s, found.hash, policy, value, result, func() error {
		// A background fence cannot help Fresh reads, because each needs a fence that begins after it.
		if q.NotBefore < q.Began {
			c.holdBack(s, stamp(q.NotBefore))
		}
		return errNotAwaited
	})
	if result != localcache.Hit {
		return err
	}
	found.entry = *value
	found.stale = asOf != 0
	if found.stale {
		q.acceptsStale.Taint(loadcall.Staleness{Age: localcache.Now().Sub(asOf), Reason: errs.ErrDisconnected})
	}
	return nil
}

// lookupIn serves a command from the entry of its key. It returns nil if Redis must answer.
func (c *Cache) lookupIn(
	ctx context.Context, found candidate, parts []string, at int, ttl time.Duration, q *Query,
) *CachedReply {
	if unit := TTLUnit(parts); unit != 0 {
		return c.lookupTTL(ctx, found, unit, q)
	}
	found.reply = found.entry.find(parts, at, q.Began)
	if found.reply == nil {
		found.reply = found.entry.findWhole(parts, q.Began, ttl)
	}
	if found.reply == nil || !c.mayServe(ctx, found, c.neededFor(found.entry, found.reply), q) {
		return nil
	}
	if found.reply.mayBeTorn() { // ServeStale waits for no watermark
		return nil
	}
	return c.serve(&found)
}

// mayServe reports whether a candidate's reply may be served, including the ordering rule of order.go. needed is the
// watermark that this rule demands.
func (c *Cache) mayServe(ctx context.Context, found candidate, needed stamp, q *Query) bool {
	if !c.allows(ctx, found.reply, q) {
		return false
	}
	return found.reply.confirmed.get() >= needed || c.catchUp(needed, found)
}

// allows reports whether a reply may be served, apart from the rule of order.go. L1 must not be bypassed, and a
// go-redis client must have reached the tracked server recently: see allowsUnchecked. A read with its own staleness
// bound gets no reply that may change without an invalidation.
func (c *Cache) allows(ctx context.Context, reply *CachedReply, q *Query) bool {
	if c.bypassesL1.Load() || q.Bounded && reply.is(isBrief) {
		return false
	}
	return !q.lacksCheck() || c.allowsUnchecked(ctx, q)
}

// allowsUnchecked reports whether L1 may answer a client that has not reached the tracked server within the staleness
// bound. A read with its own bound waits for a server check. Any other read needs ServeStale.
func (c *Cache) allowsUnchecked(ctx context.Context, q *Query) bool {
	check := q.ServerCheck
	inDoubt := check.keepRunning()
	servesStale := !inDoubt && c.reader.OnDisconnect == readpolicy.ServeStale
	acceptsStale := !q.Bounded || q.acceptsStale != nil
	switch {
	case servesStale && acceptsStale && !c.Server().Shard.Live():
		return true
	case !q.Bounded: // in an outage, server checks may fail just before tracking is seen to be down
		allowed := servesStale && check.confirmedAt() >= q.Began.Add(-c.reader.StaleLimit)
		if !allowed && q.Ordered {
			c.hastenCheck(check)
		}
		return allowed
	}
	return q.awaitCheck(ctx, c.servers.RemoteTimeout) && check.confirmedAt() != unconfirmed
}

// hastenCheck starts a server check in the background, if the allowance allows. The reads of a handler's queued
// messages would otherwise all go to Redis until the next periodic check.
func (c *Cache) hastenCheck(check *ServerCheck) {
	if c.hasAllowance() {
		c.allowance.spend(1)
		check.request()
	}
}

// serve records the hit of a candidate, and returns its reply.
func (c *Cache) serve(found *candidate) *CachedReply {
	if found.stale {
		c.counts.stale.Add(1)
	}
	c.recordHit(found.key, found.hash, found.entry, found.reply)
	return found.reply
}

// recordHit tells admission that a fill was useful. It also queues a TOUCH now and then, so that Redis does not evict a
// key that only L1 serves.
func (c *Cache) recordHit(key string, k localcache.Key, e *entry, reply *CachedReply) {
	if !reply.is(wasHit) {
		reply.mark(wasHit)
		c.admission.markUseful(k, reply.command)
	}
	if c.touch.Wants(&e.lastTouch) {
		c.touch.Queue("", key, &e.lastTouch)
	}
}
