package recipes

import (
	"context"

	"golang.org/x/time/rate"

	"github.com/go-nearcache/nearcache"
)

// A SparingReader limits a node's queries on the database's primary while Redis is down, and reads the replica beyond
// that. Those rows are not cached, so the replica gets nearly every read of that time.
//
// While the client is not ready, a read can be as old as the replica, even with Fresh or after the node's own write.
// A load beyond the limit also drops the item's last good value of FailSafe.
// If another cache's loader uses this reader, give that cache SourceLag too, or it can store an old row for its TTL.
type SparingReader[K comparable, V any] struct {
	Client *nearcache.Client

	// Cache needs SourceLag. Keep its MaxConcurrentLoads, because the client stays ready for the first second of a hang,
	// and can stay ready while Redis is slow or full.
	Cache *nearcache.CacheOf[K, V]

	// Limit is for all readers of one primary, such as rate.NewLimiter(100, 100) for 100 loads a second.
	Limit *rate.Limiter

	Load        func(context.Context, K) (V, error) // the cache's Config.Load, which obeys NeedsPrimary
	LoadReplica func(context.Context, K) (V, error)
}

// Get replaces the cache's Get. For a batch, do the same with GetManyFunc, and call LimitTTL for each key.
func (r *SparingReader[K, V]) Get(ctx context.Context, key K, options ...nearcache.ReadOption) (V, error) {
	return r.Cache.GetFunc(ctx, key, r.loadWithinLimit, options...)
}

// loadWithinLimit must not be Config.Load, or Update can start from an old row, and write it back.
func (r *SparingReader[K, V]) loadWithinLimit(ctx context.Context, key K) (V, error) {
	if r.Client.Health().Ready || r.Limit.Allow() {
		return r.Load(ctx, key)
	}
	nearcache.LimitTTL(ctx, key, 0) // the row may be old, so neither the cache nor FailSafe may keep it
	return r.LoadReplica(ctx, key)
}
