package recipes

import (
	"context"

	"golang.org/x/time/rate"

	"github.com/go-nearcache/nearcache"
)

// SparePrimary limits a node's queries on the database's primary while Redis is down. It reports whether a load is
// beyond the limit, and must read the replica. Pass the loader's context and all its keys. Let all caches share one
// limit, such as rate.NewLimiter(100, 100) for 100 loads a second.
//
//	func loadUserOrOverflow(ctx context.Context, id string) (User, error) {
//		if SparePrimary(ctx, client, limit, id) {
//			return queryUser(ctx, replica, id)
//		}
//		return loadUser(ctx, id) // Config.Load, which obeys NeedsPrimary
//	}
//
// Pass that loader to GetFunc or GetManyFunc. Never make it Config.Load, or Update can write an old row back.
//
// While the client is not ready, a read can be as old as the replica, even with Fresh or after the node's own write.
// If another cache's loader reads this cache, give that one SourceLag too, or it can store an old row for its TTL.
//
// A load beyond the limit is not cached, so the replica gets nearly every read of that time. It also drops the item's
// last good value of FailSafe.
//
// A Redis that is only slow, full or bypassed can leave the client ready, so keep Config.MaxConcurrentLoads.
func SparePrimary[K comparable](ctx context.Context, client *nearcache.Client, limit *rate.Limiter, keys ...K) bool {
	if client.Health().Ready || limit.Allow() {
		return false
	}
	for _, key := range keys {
		nearcache.LimitTTL(ctx, key, 0) // the row may be old, so neither the cache nor FailSafe may keep it
	}
	return true
}
