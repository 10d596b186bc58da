package dropin

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Partial is an MGET for which L1 holds most replies. Its client fetches the Missing keys with one MGET, and then calls
// Complete. A reply that L1 holds before that fetch and after a later fence was true during the fetch. So all values are
// from that moment.
type Partial struct {
	Missing []string

	cache   *Cache
	server  *servers.Server
	held    []candidate
	replies []*CachedReply // by the position of their key; nil for a missing key
}

// LookupPartial continues after LookupMany has returned nothing. It returns nil unless L1 holds at least half of the
// keys, and their bytes are worth the two round trips of a fence.
func (c *Cache) LookupPartial(ctx context.Context, each, keys []string, q *Query) *Partial {
	s := c.servers.Of("", keys[0])
	if q.Bounded || !worthRoundTrips(s, c.heldCost(each, keys, q), 2) || !c.mayWait(q, s) {
		return nil
	}
	p := &Partial{cache: c, server: s, held: make([]candidate, 0, len(keys)), replies: make([]*CachedReply, len(keys))}
	for i, key := range keys {
		found := c.findHeld(each, key, q)
		if found.reply != nil && c.allows(ctx, found.reply, q) {
			p.held = append(p.held, found)
			p.replies[i] = found.reply
		} else {
			p.Missing = append(p.Missing, key)
		}
	}
	if len(p.held) == 0 || len(p.Missing) == 0 {
		return nil
	}
	return p
}

// heldCost returns the transfer cost of the replies that L1 holds, or 0 if it lacks most keys. It does not allocate.
func (c *Cache) heldCost(each, keys []string, q *Query) (cost int64) {
	missing := 0
	for _, key := range keys {
		if reply := c.findHeld(each, key, q).reply; reply != nil {
			cost += reply.transferCost()
			continue
		}
		missing++
		if missing > len(keys)/2 {
			return 0
		}
	}
	return cost
}

// findHeld returns a candidate that counts as refused. It has a reply only if a fence can confirm that reply.
func (c *Cache) findHeld(each []string, key string, q *Query) candidate {
	k := c.view.Key(key)
	value, result := c.view.Get(k, q.Began, q.NotBefore)
	if result != localcache.Hit {
		return candidate{}
	}
	c.counts.refused.Add(1)
	reply := (*value).find(each, 1, q.Began)
	if reply == nil || reply.is(isBrief) {
		return candidate{}
	}
	return candidate{entry: *value, reply: reply, key: key, hash: k}
}

// Complete takes the values of the missing keys, and returns those of all keys. element converts a cached reply.
// Complete returns nil if a cached reply may have changed or expired. The client then sends the whole MGET.
func Complete[V any](ctx context.Context, p *Partial, q *Query, fetched []V, element func(*CachedReply) V) []V {
	if len(fetched) != len(p.Missing) || !p.stillHeld(ctx, q) {
		return nil
	}
	p.cache.servePartial(p.held)
	values := make([]V, len(p.replies))
	for i, reply := range p.replies {
		if reply != nil {
			values[i] = element(reply)
		} else {
			values[i] = fetched[0]
			fetched = fetched[1:]
		}
	}
	return values
}

// stillHeld waits for a fence, and reports whether the cached replies have outlasted the fetch.
func (p *Partial) stillHeld(ctx context.Context, q *Query) bool {
	c := p.cache
	fetched := c.clock.stamp()
	c.awaitWatermark(ctx, q, p.server, fetched)
	unusable := func(found candidate) bool {
		return stamp(found.reply.deadline) <= fetched || !c.allows(ctx, found.reply, q)
	}
	return !slices.ContainsFunc(p.held, unusable) && c.confirm(p.server, fetched, p.held...)
}

// servePartial records the hits of candidates that findHeld has counted as refused.
func (c *Cache) servePartial(held []candidate) {
	c.counts.refused.Add(-uint64(len(held)))
	c.mgetFills.countHit(held)
	for _, found := range held {
		c.serve(&found)
	}
}
