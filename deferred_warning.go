package nearcache

import (
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/cache/node"
)

// This file warns of an invalidation that runs inside DeferInvalidations, but has another context. The check only logs,
// because the call may be intended. It cannot see a cache that the client has not opened, and deferral.InRun has
// further limits.

func lacksScope(ctx context.Context) bool { return deferral.InRun() && !deferral.Of(ctx).IsOpen() }

// checkScope warns if an invalidation of this cache lacks its scope.
func (c *cache) checkScope(ctx context.Context) {
	if lacksScope(ctx) {
		c.client.warnOfMissingScope(&c.member.entry)
	}
}

// checkScope is cache.checkScope for Redis keys, or for a prefix of one cache's keys.
func (c *client) checkScope(ctx context.Context, keys ...string) {
	if !lacksScope(ctx) {
		return
	}
	taggedCaches := c.taggedCaches()
	for _, key := range keys {
		for entry := range c.node.Caches.Holders(key) {
			c.warnOfMissingScope(entry)
		}
		for _, t := range taggedCaches {
			if strings.HasPrefix(key, t.prefix()) {
				c.warnOfMissingScope(&t.items.member.entry)
			}
		}
	}
}

// warnOfMissingScope logs nothing for a cache without a loader, because no reader can cache the old row there.
func (c *client) warnOfMissingScope(entry *node.Cache) {
	if entry.LoaderInfo.HasLoader() {
		c.node.WarnOnce("nearcache: an invalidation inside DeferInvalidations has another context, "+
			"so it does not wait for the commit, and the old row can stay cached: "+
			"pass the context that DeferInvalidations gives to your function", slog.String("cache", entry.Name))
	}
}
