package nearcache

import (
	"context"
	"errors"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
)

// typedTagged implements typedTaggedCore.
type typedTagged struct {
	items       typedCache // each key is the generations of the item's tags (see Tagged), and then the user's key
	generations typedCache
	index       *tags.Index
}

// A tagRole says which of a Tagged's two inner caches a cache is: that of the items, or that of the tags' generations.
// Other caches have the zero value.
type tagRole struct {
	generations bool
	itemsLoad   bool              // with generations: the cache of the items has Load, LoadMany or LoadPerCall
	tagChanged  func(name string) // with generations: called before each eviction
	items       *typedTagged
	registry    readthrough.Registry
}

const itemsPrefix = "item:"

// tagsPrefix follows Config.Prefix in the Redis keys of tags.
const tagsPrefix = "tag:"

// openGenerations makes the inner cache that holds each tag's generation, the random number that InvalidateTag
// replaces. It connects t.index to that cache.
func (t *typedTagged) openGenerations(client *client, items erasedConfig) error {
	c, index := &t.generations, t.index
	config := Config[tags.Generation]{
		Name: index.TagKeys.Cache, Prefix: index.TagKeys.Prefix, TTL: tags.GenerationTTL,
		Codec: Codec[tags.Generation]{Encode: tags.Generation.Encode, Decode: tags.Decode},
		// A failure to read a tag reaches the item's reader. Setting NotFound keeps that failure from matching the
		// user's Config.NotFound, which would mean that the item does not exist.
		NotFound: items.NotFound,
	}
	index.Renew = c.renewGenerations
	if client.node.NoRedis {
		index.Renew, config.Load = c.DeleteMany, index.LoadLocal
	}
	role := tagRole{generations: true, itemsLoad: items.loads(), tagChanged: index.Changed}
	if err := c.open(client, erase(config), role); err != nil {
		return err
	}
	c.Reads.Missed = t.noteTagMiss
	index.Generations = tags.GenerationsIn(c.Reads)
	return nil
}

func (t *typedTagged) Name() string       { return t.items.Name() }
func (t *typedTagged) Bypass() Bypass     { return t.items.Bypass() }
func (t *typedTagged) SetBypass(b Bypass) { t.items.SetBypass(b) }

func (t *typedTagged) events(ctx context.Context, buffer int) <-chan Event {
	return t.items.events(ctx, buffer)
}

func (t *typedTagged) Close(ctx context.Context) error {
	// t.prefix() covers items and tags, so the first shutDown tries to deliver the pending invalidations of both.
	return errors.Join(t.items.shutDown(ctx, t.prefix()), t.generations.shutDown(ctx))
}

// prefix returns Config.Prefix.
func (t *typedTagged) prefix() string { return strings.TrimSuffix(t.index.Items.Prefix, itemsPrefix) }
