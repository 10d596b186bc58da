package typed

// This file refuses the prefixes and keys with which InvalidatePrefix and Forget would erase more or less than their
// caller means.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
)

// checkLiteral returns an error if the prefix of InvalidatePrefix is a pattern.
func (c *Client) checkLiteral(prefix string) error {
	if c.hasCacheUnder(prefix) {
		return nil
	}
	if strings.HasSuffix(prefix, "*") || c.hasWildcard(prefix) {
		return fmt.Errorf("%w: the prefix of InvalidatePrefix is not a pattern: remove the * and what follows it, "+
			"or make one call for each value of the *", errs.ErrInvalidKey)
	}
	return nil
}

// checkForgotten returns an error if a key of Forget may be a pattern. Forget returns it only if all erasing has
// succeeded. Whether the key exists cannot decide, because an item that is meant literally need not be cached.
func (c *Client) checkForgotten(key string) error {
	if c.hasWildcard(key) {
		return fmt.Errorf("%w: a key of Forget is not a pattern, so only the item with that very key is erased: "+
			"if the * is meant literally, that is done, so do not call Forget again; "+
			"otherwise name each key, or pass the part before the * to InvalidatePrefix", errs.ErrInvalidKey)
	}
	return nil
}

// hasWildcard is keycodec.HasWildcard for a Redis key, but takes a * in the prefix of an open cache literally.
func (c *Client) hasWildcard(key string) bool {
	if !keycodec.HasWildcard(key) {
		return false
	}
	return !slices.ContainsFunc(c.userCaches(), func(cache *Cache) bool {
		item, isOwn := strings.CutPrefix(key, cache.userPrefix)
		return isOwn && !keycodec.HasWildcard(item)
	})
}

// checkEmptying returns an error if prefix is that of a cache, with or without its separator, and that cache's prefix
// also covers a cache that cannot load its items. The caller then means the first cache, and would erase the only
// copies of the second. Any other prefix, such as a tenant's, means all caches under it.
func (c *Client) checkEmptying(prefix string) error {
	caches := c.userCaches()
	outer := slices.IndexFunc(caches, func(cache *Cache) bool { return cache.userPrefix == prefix })
	if outer < 0 {
		outer = slices.IndexFunc(caches, func(cache *Cache) bool {
			rest, isUnder := strings.CutPrefix(cache.userPrefix, prefix)
			return isUnder && len(rest) == 1 && !keycodec.LacksSeparator(rest)
		})
	}
	if outer < 0 || c.Node.NoRedis { // without Redis, L1 holds only copies
		return nil
	}
	meant := caches[outer].userPrefix
	for _, inner := range caches {
		isInside := inner.userPrefix != meant && strings.HasPrefix(inner.userPrefix, meant)
		if isInside && !inner.entry.LoaderInfo.Reloads {
			return fmt.Errorf("%w: the prefix of the cache %q also covers the cache %q, whose Config has no loader, "+
				"so InvalidatePrefix could erase its only copies: call Clear on each cache that you mean",
				errs.ErrInvalidKey, caches[outer].Name(), inner.Name())
		}
	}
	return nil
}

// userCaches returns one Cache for each open cache of the program. For a Tagged, that is the cache of its items.
func (c *Client) userCaches() (all []*Cache) {
	for _, entry := range c.Node.Caches.All() {
		if cache := Of(entry); cache != nil && cache.userPrefix != "" {
			all = append(all, cache)
		}
	}
	return all
}
