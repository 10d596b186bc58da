package recipes

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache"
)

// Reload replaces a cached item on all nodes, as an admin's "reload" button does. It tries the loader first, because
// Invalidate also drops the last good value of FailSafe.
//
// Repeat Reload after an error. It costs two loads, and loses the old value if only the second fails. It does not Set
// the first result, because that could overwrite a newer change.
func Reload[K comparable, V any](ctx context.Context, cache *nearcache.CacheOf[K, V], key K) (V, error) {
	var none V
	_, err := cache.Get(ctx, key, nearcache.BypassL1|nearcache.BypassRedis)
	if err != nil && !errors.Is(err, nearcache.ErrNotFound) {
		return none, err // readers keep the old value
	}
	if err := cache.Invalidate(ctx, key); err != nil {
		return none, err
	}
	return cache.Get(ctx, key)
}
