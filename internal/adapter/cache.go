// Package adapter is all that the module goredis may use of the root module's internals: the cache of replies, for a client library that sends its own commands.
//
// Users can upgrade the root module alone, so this API must stay compatible: see scripts/boundary. It names no type of another internal package.
// Its types are concrete, because arguments would escape to the heap through an interface, and a hit would allocate.
//
// A command is given as its parts: the name that [CacheableName] returns, the key, and the other arguments. A read calls [Cache.Lookup], and then [Cache.Begin] if L1 has no reply.
// Every other command reports its [Effects].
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

// A Cache is the cache of replies of one nearcache client. The caches of the same client are equal.
type Cache struct {
	client *dropin.Cache
	redis  *rueidisclient.Client
}

// CacheOf returns the cache of a client. Its errors are those of [nearcache.Client.Rueidis].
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

// Advice returns the context for a log line that is shown even without Options.Logger.
func Advice() context.Context { return usercode.Advice(context.Background()) }

// NoteUnknownVersion makes Health.Reason say that the version of the client library keeps reads from L1.
func (c Cache) NoteUnknownVersion(reason string) { c.client.NoteUnknownVersion(reason) }

// Closed reports whether the nearcache client is closed.
func (c Cache) Closed() bool { return c.client.Closed() }

// IsCluster reports whether the client is connected to a Redis Cluster.
func (c Cache) IsCluster() bool { return c.redis.Mode() == rueidis.ClientModeCluster }

// LiteralPrefixes turns patterns such as "user:*" into prefixes. It fails for other patterns.
func LiteralPrefixes(given []string) ([]string, error) { return dropin.LiteralPrefixes(given) }

// UnderOneOf reports whether a key has one of the prefixes.
func UnderOneOf(key string, prefixes []string) bool { return lists.UnderOneOf(key, prefixes) }

// CacheableName returns a command name in lower case if L1 may answer commands of that name, and otherwise "".
func CacheableName(name string) string { return dropin.CacheableName(name) }

// Caches reports whether L1 may answer a command with these arguments.
func (c Cache) Caches(parts []string) bool { return c.client.Caches(parts) }

// A Query is the freshness that the reads of one call ask for.
type Query struct{ query dropin.Query }

// Query returns the query of a call that begins now. A negative bound means Options.MaxStaleness.
func (c Cache) Query(ctx context.Context, bound time.Duration) Query {
	return Query{c.client.Query(ctx, bound)}
}

// Began returns when the call began.
func (q *Query) Began() localcache.Instant { return q.query.Began }

// NotBefore returns the instant before which every acknowledged write must be visible to the call.
func (q *Query) NotBefore() localcache.Instant { return q.query.NotBefore }

// Bounded reports whether the caller has chosen the bound, so that no policy may relax it.
func (q *Query) Bounded() bool { return q.query.Bounded }

// Recorded reports whether a Compute makes the call. The caller must then use [Cache.Record].
func (q *Query) Recorded() bool { return q.query.Inputs != nil }

// Absent returns the value that stands for a nil reply.
func Absent() any { return dropin.Absent{} }

// IsAbsent reports whether a value stands for a nil reply.
func IsAbsent(value any) bool {
	_, absent := value.(dropin.Absent)
	return absent
}

// Hit is a shortcut of Lookup for GET with the default bound. If it returns nil, Lookup decides.
func (c Cache) Hit(ctx context.Context, key string) any { return c.client.HitValue(ctx, key) }

// Lookup returns the value that L1 may give to a command with one key, or nil. The value is shared. An error fails the read.
func (c Cache) Lookup(ctx context.Context, parts []string, q *Query) (any, error) {
	return c.client.LookupValue(ctx, parts, &q.query)
}

// LookupMany is Lookup for MGET. Each value is a string or nil.
func (c Cache) LookupMany(ctx context.Context, keys []string, q *Query) ([]any, error) {
	return c.client.LookupValues(ctx, keys, &q.query)
}
