// Package adapter is the API through which the module goredis uses the root module's internals. It exposes L1's cache
// of Redis replies to a client library that sends its own commands. The module compress uses [RegisterWrapper].
//
// Users can upgrade the root module without goredis, so this API must stay compatible: see scripts/boundary. It names
// no type of another internal package. Its types are concrete, because an interface would make arguments escape to the
// heap, and a hit would allocate.
//
// A command is passed as its parts: the name that [CacheableName] returns, the key, and the other arguments. A read
// calls [Cache.Lookup], and then [Cache.Begin] if L1 has no reply. Every other command reports its [Effects].
package adapter

import (
	"context"
	"log/slog"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Cache is a handle to the Redis replies that one nearcache client caches in L1. Handles of the same client compare
// equal.
type Cache struct {
	client *dropin.Cache
	redis  *rueidisclient.Client
}

// CacheOf returns the reply cache of a client. Its errors are those of [nearcache.Client.Rueidis].
func CacheOf(client *nearcache.Client) (Cache, error) {
	redis, err := extension.DropInOf(client)
	if err != nil {
		return Cache{}, err
	}
	return Cache{redis.Replies(), redis}, nil
}

// Prefixes returns Options.Prefixes. The slice is shared.
func (c Cache) Prefixes() []string { return c.client.Prefixes() }

// UnorderedPrefixes returns Options.UnorderedPrefixes. The slice is shared.
func (c Cache) UnorderedPrefixes() []string { return c.client.Exempt() }

// Database returns Options.Redis.SelectDB.
func (c Cache) Database() int { return c.client.Database() }

// Addresses returns Options.Redis.InitAddress. The slice is shared.
func (c Cache) Addresses() []string { return c.client.Addresses() }

// Logger returns Options.Logger.
func (c Cache) Logger() *slog.Logger { return c.client.Logger() }

// DefaultLogger returns a new default for Options.Logger. Clients that share it also share its rate limits.
func DefaultLogger() *slog.Logger { return usercode.DefaultLogger(usercode.ClientOption) }

// Advice returns a context that makes a log record appear even if Options.Logger is not set.
func Advice() context.Context { return usercode.Advice(context.Background()) }

// NoteUnknownVersion records that reads bypass L1 because the client library's version is not supported. Health.Reason
// then shows reason.
func (c Cache) NoteUnknownVersion(reason string) { c.client.NoteUnknownVersion(reason) }

// Closed reports whether the nearcache client is closed.
func (c Cache) Closed() bool { return c.client.Closed() }

// IsCluster reports whether the client is connected to a Redis Cluster.
func (c Cache) IsCluster() bool { return c.redis.Mode() == rueidis.ClientModeCluster }

// LiteralPrefixes turns patterns such as "user:*" into prefixes. It fails for other patterns.
func LiteralPrefixes(given []string) ([]string, error) { return dropin.LiteralPrefixes(given) }

// UnderOneOf reports whether a key has one of the prefixes.
func UnderOneOf(key string, prefixes []string) bool { return lists.UnderOneOf(key, prefixes) }

// CacheableName returns a command's name in lower case if L1 can cache that command, and otherwise "".
func CacheableName(name string) string { return dropin.CacheableName(name) }

// Caches reports whether L1 may answer a command with these arguments.
func (c Cache) Caches(parts []string) bool { return c.client.Caches(parts) }

// A Query holds the freshness requirements for the reads of one call.
type Query struct{ query dropin.Query }

// Query returns the freshness requirements of a call that begins now. bound is the staleness bound, and a negative
// value means Options.MaxStaleness. A call from a loader ignores bound, and must see every earlier write.
func (c Cache) Query(ctx context.Context, bound time.Duration) Query {
	return Query{c.client.Query(ctx, bound)}
}

// Began returns when the call began.
func (q *Query) Began() localcache.Instant { return q.query.Began }

// NotBefore returns the freshness limit of the call: its reads must see every write acknowledged before that instant.
func (q *Query) NotBefore() localcache.Instant { return q.query.NotBefore }

// Bounded reports whether the caller has set its own staleness bound, or the call comes from a loader or from the
// Compute function of a derived value.
func (q *Query) Bounded() bool { return q.query.Bounded }

// Recorded reports whether the call comes from the Compute function of a derived value. The caller must then record the
// call's commands with [Cache.Record].
func (q *Query) Recorded() bool { return q.query.Inputs != nil }

// Absent returns the value that represents a nil reply from Redis in L1.
func Absent() any { return dropin.Absent{} }

// IsAbsent reports whether a value from L1 represents a nil reply from Redis.
func IsAbsent(value any) bool {
	_, absent := value.(dropin.Absent)
	return absent
}

// Hit is the fast path of Lookup, for a GET with the default staleness bound. If it returns nil, call Lookup.
func (c Cache) Hit(ctx context.Context, key string) any { return c.client.HitValue(ctx, key) }

// Lookup returns the cached reply to a command with one key, or nil if L1 has no reply that is fresh enough. The value
// is shared. After an error, the caller must fail the read.
func (c Cache) Lookup(ctx context.Context, parts []string, q *Query) (any, error) {
	return c.client.LookupValue(ctx, parts, &q.query)
}

// LookupMany is Lookup for MGET. Each value is a string or nil.
func (c Cache) LookupMany(ctx context.Context, keys []string, q *Query) ([]any, error) {
	return c.client.LookupValues(ctx, keys, &q.query)
}
