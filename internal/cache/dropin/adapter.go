package dropin

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// The methods in this file are for package adapter, whose client library sends its own misses. It gives a command as its parts: the name that CacheableName returns, then the key.

// CacheableName returns a command name in lower case if L1 may answer commands of that name, and otherwise "".
func CacheableName(name string) string {
	if c := cmdinfo.Named(name); c.Is(cmdinfo.Cacheable) && !c.Is(cmdinfo.Synchronizes) || c.Name == "MGET" {
		return c.Lower
	}
	return ""
}

// Caches reports whether L1 may answer a command with these arguments.
func (r *Cache) Caches(parts []string) bool {
	if parts[0] == "mget" {
		return r.TracksAll(parts[1:]) && r.OneSlot(parts[1:])
	}
	return r.Tracks(parts[1]) && cmdinfo.Describe(parts).Is(cmdinfo.Cacheable)
}

// LookupValue returns the Reply.Value that L1 may give to a command with one key, or nil. The value is shared. An error fails the read.
func (r *Cache) LookupValue(ctx context.Context, parts []string, q *Query) (value any, err error) {
	reply, err := r.Lookup(ctx, parts, 1, q)
	if reply == nil {
		return nil, err
	}
	return reply.value, nil
}

// HitValue is a shortcut of LookupValue for GET with the default bound. If it returns nil, LookupValue decides.
func (r *Cache) HitValue(ctx context.Context, key string) any { return r.hitOfGet(ctx, key, forever) }

func (r *Cache) hitOfGet(ctx context.Context, key string, confirmed localcache.Instant) any {
	if inflight.CallOf(ctx) == nil {
		if reply := r.hit([]string{"get", key}, 1, confirmed); reply != nil {
			return reply.value
		}
	}
	return nil
}

var getOfAnyKey = []string{"get", ""}

// LookupValues is LookupValue for MGET. Each value is a string or nil.
func (r *Cache) LookupValues(ctx context.Context, keys []string, q *Query) (values []any, err error) {
	replies, err := r.LookupMany(ctx, getOfAnyKey, keys, q)
	if replies == nil {
		return nil, err
	}
	values = make([]any, len(replies))
	for i, reply := range replies {
		if _, present := reply.value.(string); present {
			values[i] = reply.value
		}
	}
	return values, nil
}

// Declines reports whether L1 neither holds a key nor wants the reply to its GET. It has then counted the miss, which needs no BeginCommand.
func (r *Cache) Declines(key string) bool {
	k := r.view.Key(key)
	if e, _ := r.peek(k); e != nil || !r.Tracks(key) || r.admission.admit(k, getOfAnyKey[0]) {
		return false
	}
	r.counts.misses.Add(1)
	return true
}

// BeginCommand starts the misses of a command that Caches accepts, one for each key. L1 keeps the replies for at most ttl.
func (r *Cache) BeginCommand(ctx context.Context, parts []string, ttl time.Duration) []*Miss {
	if parts[0] == "mget" {
		r.BeforeBriefly(ctx, &Effects{read: parts[1:]})
		return r.BeginMany(getOfAnyKey, parts[1:], ttl)
	}
	r.BeforeBriefly(ctx, &Effects{read: parts[1:2]})
	r.CountMiss(parts)
	return []*Miss{r.Begin(parts, 1, parts[1], ttl)}
}

// DeliverAll takes in the replies to the misses of one command. reply returns nil if Redis has returned an error.
func (r *Cache) DeliverAll(misses []*Miss, reply func(i int) *Reply) {
	moment := r.stamp()
	for i, m := range misses {
		r.Deliver(m, reply(i), moment)
	}
}

// BeforeBriefly is called before commands are sent. It waits for pending deletions for at most Options.RemoteTimeout, and not at all for a server that has just failed.
func (r *Cache) BeforeBriefly(ctx context.Context, e *Effects) {
	if r.config.Remote.Undelivered.Waiting.Load() > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.config.Servers.RemoteTimeout)
		defer cancel()
		if slices.ContainsFunc(e.Keys(), r.config.Remote.CircuitOpen) {
			cancel()
		}
	}
	_ = r.makeWay(ctx, e) // the command meets the same failure, and reports it in its own way
}

// Prefixes returns Options.Prefixes. The slice is shared.
func (r *Cache) Prefixes() []string { return r.config.Servers.Prefixes }

// Exempt returns Options.UnorderedPrefixes. The slice is shared.
func (r *Cache) Exempt() []string { return r.config.Exempt }

// Database returns Options.Redis.SelectDB.
func (r *Cache) Database() int { return r.config.Servers.Redis.SelectDB }

// Server returns the server of a client that is not for a cluster.
func (r *Cache) Server() *servers.Server { return r.config.Servers.Of("", "") }

// Local returns L1.
func (r *Cache) Local() *localcache.Cache { return r.config.Servers.Local }

// Closed reports whether the nearcache client is closed.
func (r *Cache) Closed() bool { return r.config.Servers.IsClosed() }

// Logger returns Options.Logger.
func (r *Cache) Logger() *slog.Logger { return r.config.Servers.Logger }
