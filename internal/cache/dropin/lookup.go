package dropin

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Query is the freshness that the reads of one call ask for.
type Query struct {
	readpolicy.Query
	Inputs       *deps.Set      // of the Compute that makes the call, or nil
	acceptsStale *inflight.Call // that Compute, if ServeStale may answer it
	unfenced     error          // why a fence of this call failed; its other reads do not wait again

	Witness          *Witness // nil for a client on the node's own connections
	round            *round   // the check of the Witness that this call has asked for
	checked, vouched bool     // the call has waited for that check; the check has succeeded
}

// Query returns the query of a call that begins now. A negative bound means Options.MaxStaleness. Any other bound holds whatever Options.OnDisconnect says.
// A loader's reads are fresh, so that its result is safe to store.
func (r *Cache) Query(ctx context.Context, bound time.Duration) Query {
	now := localcache.Now()
	call := inflight.CallOf(ctx)
	if call != nil && call.Inputs != nil {
		return r.recordedQuery(now, bound, call)
	}
	if bound == 0 || call != nil {
		bound = readpolicy.Fresh
	} else if bound < 0 {
		return Query{Query: readpolicy.Query{Began: now, NotBefore: now.Add(-r.staleness)}}
	}
	return Query{Query: readpolicy.Query{Began: now, NotBefore: now.Add(-bound), Bounded: true}}
}

// Lookup returns the reply that L1 may give to a command with the key parts[at], or nil. An error fails the read.
func (r *Cache) Lookup(ctx context.Context, parts []string, at int, q *Query) (*CachedReply, error) {
	key := parts[at]
	k := r.view.Key(key)
	found, result := r.view.Get(k, q.Began, q.NotBefore)
	if result == localcache.Hit {
		e := *found
		if reply := e.find(parts, at, q.Began); reply != nil && reply.cover.Load() >= r.required(e) && r.allows(ctx, reply, q) {
			r.served(key, k, e, reply)
			return reply, nil
		}
	}
	c, err := r.lookAgain(ctx, key, k, q, found, result)
	if c.entry == nil {
		return nil, err
	}
	var reply *CachedReply
	if unit := cmdinfo.TTLUnit(parts); unit != 0 {
		if r.covered(c, &c.expiresCover) {
			reply = c.ttlReply(unit, r.config.Messages)
		}
	} else if reply = c.find(parts, at, q.Began); reply != nil && !r.covered(c, &reply.cover) {
		reply = nil
	}
	if reply == nil || !r.allows(ctx, reply, q) {
		r.counts.refused.Add(1)
		return nil, nil
	}
	r.serve(c, reply)
	return reply, nil
}

// allows applies the rules that do not depend on order.
func (r *Cache) allows(ctx context.Context, reply *CachedReply, q *Query) bool {
	return !r.bypassesL1.Load() && (!q.Bounded || !reply.is(isBrief)) && q.Witness.vouches(ctx, q)
}

// A candidate is an entry within the bound of a read, or one that ServeStale allows. The view has counted it as a hit.
type candidate struct {
	*entry
	key   string
	hash  localcache.Key
	stale bool
}

var errNotAwaited = errors.New("nearcache: the fence runs in the background")

// lookAgain continues after the first lookup of a key, as readpolicy.Reader says. The candidate has no entry if Redis must answer.
func (r *Cache) lookAgain(ctx context.Context, key string, k localcache.Key, q *Query, found **entry, result localcache.Result) (c candidate, err error) {
	c.key, c.hash = key, k
	if result != localcache.Hit {
		if r.config.Servers.IsClosed() {
			return c, rueidis.ErrClosing
		}
		s := r.config.Servers.Of("", key)
		if s.Degraded() || !r.Tracks(key) {
			return c, nil
		}
		var asOf localcache.Instant
		policy := q.Query
		policy.Bounded = q.Bounded && q.acceptsStale == nil
		found, result, asOf, err = r.reader.LookAgain(s, k, policy, found, result, func() error {
			if !q.Bounded && r.reader.OnDisconnect == readpolicy.AskRedis { // waiting would add a timeout if the server hangs
				r.fences.afterMiss(s, stamp(q.NotBefore))
				return errNotAwaited
			}
			if q.unfenced == nil {
				q.Witness.prepare(q)
				q.unfenced = s.FenceBriefly(ctx)
			}
			return q.unfenced
		})
		if c.stale = asOf != 0; c.stale {
			q.acceptsStale.Taint(inflight.Staleness{Age: localcache.Now().Sub(asOf), Reason: errs.ErrDisconnected})
		}
	}
	if result == localcache.Hit {
		c.entry = *found
	}
	return c, err
}

// covered reports whether a cover of a candidate satisfies order.go. ServeStale gives up the order while the tracking connection is down.
func (r *Cache) covered(c candidate, cover *atomic.Int64) bool {
	if cover.Load() >= r.required(c.entry) {
		return true
	}
	s := r.config.Servers.Of("", c.key)
	if r.catchUp(c.hash, c.entry, cover, s.Shard.AsOf()) && cover.Load() > 0 {
		r.fences.earn(fencePrice)
		return true
	}
	if !s.Shard.Live() {
		return r.reader.OnDisconnect == readpolicy.ServeStale
	}
	r.outOfOrder(s, cover.Load(), max(r.required(c.entry), -cover.Load()))
	return false
}

func (r *Cache) serve(c candidate, reply *CachedReply) {
	if c.stale {
		r.counts.stale.Add(1)
	}
	r.served(c.key, c.hash, c.entry, reply)
}

// served records a hit for admission, and for Redis's eviction policy.
func (r *Cache) served(key string, k localcache.Key, e *entry, reply *CachedReply) {
	if !reply.is(wasHit) && reply.flags.Or(wasHit)&wasHit == 0 {
		r.admission.wanted(k, reply.command)
	}
	if r.touch.Wants(&e.lastTouch) {
		r.touch.Queue("", key, &e.lastTouch)
	}
}

// remaining returns the TTL of the key as go-redis has it: rounded to unit, -1 without an expiry, and -2 without a key.
func (e *entry) remaining(unit time.Duration) time.Duration {
	switch expires := e.expires.Load(); expires {
	case neverExpires:
		return -1
	case keyAbsent:
		return -2
	default:
		return max(localcache.Instant(expires).Sub(localcache.Now()), 0).Round(unit)
	}
}

// ttlReply returns the reply to TTL or PTTL, for both client libraries.
func (e *entry) ttlReply(unit time.Duration, messages Messages) *CachedReply {
	left := e.remaining(unit)
	n := int64(left)
	if left > 0 {
		n = int64(left / unit)
	}
	reply := &CachedReply{message: messages.Integer(n, e.first.deadline), value: left}
	reply.flags.Store(e.first.flags.Load() | wasHit) // no fill was made for it
	return reply
}

// LookupMany returns the replies to one command for several keys of one slot, or nil unless L1 has all of them from one moment. The key is at parts[1], which is ignored.
func (r *Cache) LookupMany(ctx context.Context, parts, keys []string, q *Query) (replies []*CachedReply, err error) {
	s := r.config.Servers.Of("", keys[0])
	candidates, replies := make([]candidate, 0, len(keys)), make([]*CachedReply, 0, len(keys))
	together, moment := true, stamp(0)
	for i, key := range keys {
		k := r.view.Key(key)
		found, result := r.view.Get(k, q.Began, q.NotBefore)
		var c candidate
		if c, err = r.lookAgain(ctx, key, k, q, found, result); c.entry == nil {
			break
		}
		candidates = append(candidates, c)
		reply := c.find(parts, 1, q.Began)
		if reply == nil || !r.allows(ctx, reply, q) {
			break
		}
		if replies = append(replies, reply); i == 0 {
			moment = reply.moment.Load()
		}
		together = together && reply.moment.Load() == moment && reply.cover.Load() >= r.required(c.entry)
	}
	if len(replies) == len(keys) && !together {
		// Entries that were fetched before the watermark, and that are still there, were all true at the watermark.
		watermark := s.Shard.AsOf()
		together = true
		for i, c := range candidates {
			if together = together && r.catchUp(c.hash, c.entry, &replies[i].cover, watermark); together {
				replies[i].moment.Store(stamp(watermark))
			}
		}
		if together {
			r.fences.earn(fencePrice)
		} else if s.Shard.Live() {
			r.outOfOrder(s, replies[0].cover.Load(), r.last.Load())
		} else if r.reader.OnDisconnect == readpolicy.ServeStale {
			together = true
		}
	}
	if len(replies) < len(keys) || !together {
		r.counts.refused.Add(uint64(len(candidates)))
		return nil, err
	}
	for i, c := range candidates {
		r.serve(c, replies[i])
	}
	return replies, nil
}

// Tracks reports whether Redis sends invalidations for a key.
func (r *Cache) Tracks(key string) bool { return l2.UnderOneOf(key, r.config.Servers.Tracked()) }
