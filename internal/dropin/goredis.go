package dropin

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// The methods in this file serve package goredis, whose client library sends its own misses. They take a
// command as "parts": the name that CacheableName returns, then the key, then the other arguments.

// CacheableName returns a command name in lower case if L1 may answer commands of that name, and otherwise "".
func CacheableName(name string) string {
	if c := CommandNamed(name); c.Is(Cacheable) && !c.Is(Synchronizes) || c.Name == "MGET" {
		return c.Lower
	}
	return ""
}

// Caches reports whether L1 may answer a command with these arguments.
func (c *Cache) Caches(parts []string) bool {
	if parts[0] == "mget" {
		return c.TracksAll(parts[1:]) && c.OneSlot(parts[1:])
	}
	return c.Tracks(parts[1]) && DescribeCommand(parts).Is(Cacheable)
}

// LookupValue returns the cached Reply.Value for a command with one key, or nil if Redis must answer. The caller must
// not modify the value. After an error, the read must fail instead of going to Redis.
func (c *Cache) LookupValue(ctx context.Context, parts []string, q *Query) (value any, err error) {
	reply, err := c.Lookup(ctx, parts, 1, forever, q)
	if reply == nil {
		return nil, err
	}
	return reply.valueFor(parts), nil
}

// hitOfGet is the fast path of LookupValue, for a GET with the default staleness bound.
func (c *Cache) hitOfGet(ctx context.Context, key string, confirmed localcache.Instant) any {
	if marked := causal.Any() && loadcall.MarkOf(ctx).IsSet; !marked {
		if reply := c.hit([]string{"get", key}, 1, forever, confirmed); reply != nil {
			return reply.value
		}
	}
	return nil
}

var getOfAnyKey = []string{"get", ""}

// LookupValues is LookupValue for MGET. Each value is a string or nil.
func (c *Cache) LookupValues(ctx context.Context, keys []string, q *Query) (values []any, err error) {
	replies, err := c.LookupMany(ctx, getOfAnyKey, keys, q)
	if replies == nil {
		return nil, err
	}
	return lists.Map(replies, (*CachedReply).element), nil
}

// element converts the cached value of a GET to an element of an MGET reply: a string, or nil for a missing key.
func (r *CachedReply) element() any {
	if _, present := r.value.(string); present {
		return r.value
	}
	return nil
}

// Declines reports whether L1 has no entry for a key, and would not cache the reply to its GET. If so, Declines has
// counted the miss, and the caller sends the GET without BeginCommand.
func (c *Cache) Declines(key string) bool {
	k := c.view.Key(key)
	if e, _ := c.peek(k); e != nil || !c.Tracks(key) {
		return false
	}
	if c.admission.wants(k, getOfAnyKey[0]) && c.hasAllowance() {
		return false
	}
	c.admission.countRead(k, getOfAnyKey[0], false)
	c.counts.misses.Add(1)
	return true
}

// BeginCommand starts one miss for each key of a command that Caches accepts. L1 caches the replies for at most ttl.
func (c *Cache) BeginCommand(ctx context.Context, parts []string, ttl time.Duration) (misses []*Miss) {
	if parts[0] == "mget" {
		c.BeforeBriefly(ctx, &Effects{read: parts[1:]})
		misses = c.BeginMany(getOfAnyKey, parts[1:], ttl)
	} else {
		c.BeforeBriefly(ctx, &Effects{read: parts[1:2]})
		c.CountMiss(parts)
		misses = []*Miss{c.Begin(parts, 1, parts[1], ttl)}
	}
	fills := slices.ContainsFunc(misses, func(m *Miss) bool { return m.Fills })
	if fills && !c.servers.Slotted() {
		c.allowance.spend(1) // for the INFO with which go-redis checks that it has reached the tracked server
	}
	return misses
}

// DeliverAll calls Deliver for each miss of one command. reply returns the reply for misses[i], or nil if Redis has
// returned an error.
func (c *Cache) DeliverAll(misses []*Miss, reply func(i int) *Reply) {
	arrived := c.Stamp()
	for i, m := range misses {
		c.Deliver(m, reply(i), arrived)
	}
}

// BeforeBriefly is Before with a limited wait and without an error. It waits for at most Options.RemoteTimeout, and
// not at all if the keys' server has just failed.
func (c *Cache) BeforeBriefly(ctx context.Context, e *Effects) {
	if c.remote.HasUnfinished() {
		var cancel context.CancelFunc
		ctx, cancel = background.WithTimeout(ctx, c.servers.RemoteTimeout)
		defer cancel()
		if slices.ContainsFunc(e.Keys(), c.remote.CircuitOpen) {
			cancel()
		}
	}
	// The command is sent even after an error. If Redis is down, the client library reports its own error.
	_ = c.prepare(ctx, e)
}

// Prefixes returns Options.Prefixes. The slice is shared.
func (c *Cache) Prefixes() []string { return c.servers.Prefixes }

// Exempt returns Options.UnorderedPrefixes. The slice is shared.
func (c *Cache) Exempt() []string { return c.config.Exempt }

// Database returns Options.Redis.SelectDB.
func (c *Cache) Database() int { return c.servers.Redis.SelectDB }

// Addresses returns Options.Redis.InitAddress. The slice is shared.
func (c *Cache) Addresses() []string { return c.servers.Redis.InitAddress }

// Evict evicts the keys that commands of another cache's client have written.
func (c *Cache) Evict(e *Effects) { c.evict(e) }

// Server returns the only server. It must not be called for a cluster.
func (c *Cache) Server() *servers.Server { return c.servers.Of("", "") }

// Local returns L1.
func (c *Cache) Local() *localcache.Cache { return c.servers.Local }

// Closed reports whether the nearcache client is closed.
func (c *Cache) Closed() bool { return c.servers.IsClosed() }

// Logger returns Options.Logger.
func (c *Cache) Logger() *slog.Logger { return c.servers.Logger }
