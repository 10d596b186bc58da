package nearcache

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// TaggedCaches returns the client's open Tagged caches.
func (c *client) TaggedCaches() (all []*typedTagged) {
	for _, entry := range c.node.Caches.All() {
		if typed, ok := entry.Member.(*member); ok && typed.asTagged() != nil {
			all = append(all, typed.asTagged())
		}
	}
	return all
}

// asTagged returns the Tagged whose items this cache holds. It returns nil for any other cache, and after Close.
func (m *member) asTagged() *typedTagged {
	if m.Flags()&readthrough.Closed != 0 {
		return nil
	}
	return m.tagged
}

func (t *typedTagged) ItemOf(full string) (key string, ok bool) {
	return strings.CutPrefix(full, t.prefix())
}

// itemsOf returns the items of a Tagged cache that Redis keys stand for, and their indexes in keys.
func itemsOf(t *typedTagged, keys []string) (items []string, indexes []int) {
	for i, key := range keys {
		if item, ok := t.ItemOf(key); ok {
			items, indexes = append(items, item), append(indexes, i)
		}
	}
	return items, indexes
}

// deleteEach returns one result per key. An invalid key does not hold up the others.
func (t *typedTagged) deleteEach(ctx context.Context, keys []string) []error {
	failures := t.index.DeleteInvalid(ctx, keys)
	var valid []int
	for i, err := range failures {
		if err == nil {
			valid = append(valid, i)
		}
	}
	result := t.delete(ctx, lists.Pick(keys, valid))
	for n, i := range valid {
		failures[i] = result.Rejection
		if result.Rejection == nil && result.Failures != nil {
			failures[i] = result.Failures[n]
		}
	}
	return failures
}

// erase scans Redis, and deletes the items under every past and present generation of their tags, for Client.Forget.
func (t *typedTagged) erase(ctx context.Context, keys []string) error {
	prefix, erased := t.index.Items.Prefix, lists.Set(keys)
	err := t.items.Reads.Node.Remote.Scanner.UnlinkUnder(ctx, prefix, func(full string) bool {
		location := strings.TrimPrefix(full, prefix)
		return len(location) > tags.LocationBytes && erased[tags.KeyOf(location)]
	})
	if err != nil {
		return fmt.Errorf("nearcache: cache %q: Redis may still hold items of tags that were invalidated, "+
			"so call it again: %w", t.items.Name(), node.Outage(ctx, err, "the scan has failed"))
	}
	return nil
}

// warnOfUnopenedTagged warns if Redis lists the tags of an item that Forget could not erase, because this client has
// not opened its Tagged cache. That cache's prefix is unknown, so the check tries the likely ones.
func (c *client) warnOfUnopenedTagged(ctx context.Context, keys []string) {
	open := lists.Set(lists.Map(c.TaggedCaches(), (*typedTagged).prefix))
	var registries []string
	for _, key := range keys {
		for _, prefix := range c.likelyPrefixes(key) {
			if !open[prefix] {
				registries = append(registries, tags.RegistryKey(prefix+tagsPrefix, key[len(prefix):]))
			}
		}
	}
	if c.node.Remote.FindsAny(ctx, registries) {
		c.node.WarnOnce("nearcache: a key of Forget names an item of a Tagged cache that this client has not opened, " +
			"so the item is not erased: call NewTagged on this client, and then Forget again")
	}
}

// likelyPrefixes returns the beginnings of a Redis key that may be a cache's prefix: those in Options.Prefixes, and the
// first few that end with a colon. It leaves out those outside Options.Prefixes, which the ACL may deny.
func (c *client) likelyPrefixes(key string) []string {
	const mostColons = 4
	prefixes := lists.Filter(c.options.Prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
	parts := strings.SplitAfterN(key, ":", mostColons+1)
	end := 0
	for _, part := range parts[:len(parts)-1] {
		end += len(part)
		prefix := key[:end]
		allowed := len(c.options.Prefixes) == 0 || lists.UnderOneOf(prefix, c.options.Prefixes)
		if allowed && !slices.Contains(prefixes, prefix) {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}
