package nearcache

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// noteMiss records a miss in L1 for Health.Serving. It also logs that the program may have forgotten a loader.
//
// Without Config.Load, every read of an uncached item returns ErrNotFound, as if the row did not exist. That may be
// intended, so the log line has the level Info. The error cannot carry the advice, because programs compare ErrNotFound
// with ==.
func (m *member) noteMiss(_ string, err error) {
	m.entry.LoaderInfo.NoteRead()
	if m.entry.LoaderInfo.HasLoader() || m.loaderNoted.Load() {
		return
	}
	hasFoundNothing := errors.Is(err, ErrNotFound) && m.Counts.RemoteHits.Load() == 0
	if hasFoundNothing && m.loaderNoted.CompareAndSwap(false, true) {
		m.Node.Logger.Info("nearcache: a cache has no loader, so a key that Redis lacks is not found: "+
			"set Config.Load unless the items come only from writes", slog.String("cache", m.Keys.Cache))
	}
}

// noteWrite warns once if a written key already has the cache's prefix. Reads do not check that, because a visitor may
// choose their keys, and would use up the warning.
//
// It also turns off noteMiss's advice to set Config.Load, because a cache that the program writes may need no loader.
func (m *member) noteWrite(keys ...string) {
	for _, key := range keys {
		if keycodec.RepeatsPrefix(key, m.feed.itemPrefix) {
			m.WarnOnce(readthrough.DoubledPrefix, "nearcache: a key begins with the prefix, "+
				"which is then added a second time: pass keys without Config.Prefix")
		}
	}
	if !m.loaderNoted.Load() {
		m.loaderNoted.Store(true)
	}
}

// checkWrite returns an error if the key is invalid or the cache is closed. It first warns of a key that already has
// the cache's prefix: see noteWrite.
func (m *member) checkWrite(key string) error {
	m.noteWrite(key)
	return m.Check(key)
}

// warnOfMistakenKeys warns if a call that takes Redis keys has probably received an item key ("42") or a pattern
// ("user:*").
func (c *client) warnOfMistakenKeys(call string, keys []string) {
	isForeign := func(key string) bool { return key != "" && !c.isUnderPrefix(key) }
	if slices.ContainsFunc(keys, isForeign) {
		c.node.WarnOnce("nearcache: a key of " + call + " is under none of the prefixes, so it names no cached item: " +
			`pass the Redis key, which begins with the cache's prefix`)
	}
	if slices.ContainsFunc(keys, keycodec.LooksLikePattern) {
		c.node.WarnOnce("nearcache: a key of " + call + " is not a pattern, so its * matches only itself: " +
			"name each key, or use InvalidatePrefix")
	}
}

// isUnderPrefix reports whether a Redis key is under Options.Prefixes, or under a cache's prefix if that option is
// empty. It is true if the client knows no prefix.
func (c *client) isUnderPrefix(key string) bool {
	if len(c.options.Prefixes) > 0 {
		return lists.UnderOneOf(key, c.options.Prefixes)
	}
	for range c.node.Caches.Holders(key) {
		return true
	}
	isItem := func(t *typedTagged) bool { return strings.HasPrefix(key, t.prefix()) }
	return len(c.node.Caches.All()) == 0 || slices.ContainsFunc(c.TaggedCaches(), isItem)
}

// warnOfMistakenPrefix logs that InvalidatePrefix probably deletes nothing. It omits the prefix, which may contain a
// key.
func (c *client) warnOfMistakenPrefix(prefix string) {
	covers := func(known string) bool { return strings.HasPrefix(known, prefix) }
	coversCache := func(entry *node.Cache) bool { return covers(entry.Prefix) }
	isWider := slices.ContainsFunc(c.options.Prefixes, covers) || slices.ContainsFunc(c.node.Caches.All(), coversCache)
	switch {
	case keycodec.LooksLikePattern(prefix):
		c.node.WarnOnce("nearcache: the prefix of InvalidatePrefix is not a pattern, so its * matches only itself: " +
			"give the literal beginning of the keys")
	case !isWider && !c.isUnderPrefix(prefix):
		c.node.WarnOnce("nearcache: the prefix of InvalidatePrefix is outside the client's prefixes, " +
			"so it covers no cached item: begin it with the cache's prefix")
	}
}

// This file warns of an invalidation that runs inside DeferInvalidations, but has another context. The check only logs,
// because the call may be intended. It cannot see a cache that the client has not opened, and deferral.InRun has
// further limits.

func lacksScope(ctx context.Context) bool { return deferral.InRun() && !deferral.Of(ctx).IsOpen() }

// checkScope warns if an invalidation of this cache lacks its scope.
func (c *typedCache) checkScope(ctx context.Context) {
	if lacksScope(ctx) {
		c.client.warnOfMissingScope(&c.member.entry)
	}
}

// checkScope is cache.checkScope for Redis keys, or for a prefix of one cache's keys.
func (c *client) checkScope(ctx context.Context, keys ...string) {
	if !lacksScope(ctx) {
		return
	}
	taggedCaches := c.TaggedCaches()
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
