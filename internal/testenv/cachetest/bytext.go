package cachetest

import (
	"context"
	"iter"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// ByText gives a cache with typed keys the reads and writes of a Cache. They panic for a text that is no K.
type ByText[K comparable, V any] struct{ *nearcache.CacheOf[K, V] }

// New is nearcache.New for a cache whose keys have the type K inside.
func New[K comparable, V any](client *nearcache.Client, config nearcache.Config[V]) (ByText[K, V], error) {
	cache, err := nearcache.New(client, WithKeys[K](config))
	return ByText[K, V]{cache}, err
}

// NewTagged is New with tags.
func NewTagged[K comparable, V any](
	client *nearcache.Client, config nearcache.Config[V], tags func(string) []string,
) (ByText[K, V], *nearcache.TaggedOf[K, V], error) {
	tagged, err := nearcache.NewTagged(client, WithKeys[K](config), func(key K) []string { return tags(Text(key)) })
	if err != nil {
		return ByText[K, V]{}, nil, err
	}
	return ByText[K, V]{tagged.CacheOf}, tagged, nil
}

// Get reads an item.
func (c ByText[K, V]) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (V, error) {
	return c.CacheOf.Get(ctx, keyOf[K](key), options...)
}

// GetFunc reads an item with a loader.
func (c ByText[K, V]) GetFunc(
	ctx context.Context, key string, load func(context.Context, string) (V, error), options ...nearcache.ReadOption,
) (V, error) {
	return c.CacheOf.GetFunc(ctx, keyOf[K](key), loaderOf[K](load), options...)
}

// GetItem reads an item with its source.
func (c ByText[K, V]) GetItem(
	ctx context.Context, key string, options ...nearcache.ReadOption,
) (nearcache.Item[V], error) {
	return c.CacheOf.GetItem(ctx, keyOf[K](key), options...)
}

// GetItemFunc is GetItem with a loader.
func (c ByText[K, V]) GetItemFunc(
	ctx context.Context, key string, load func(context.Context, string) (V, error), options ...nearcache.ReadOption,
) (nearcache.Item[V], error) {
	return c.CacheOf.GetItemFunc(ctx, keyOf[K](key), loaderOf[K](load), options...)
}

// GetMany reads a batch.
func (c ByText[K, V]) GetMany(
	ctx context.Context, keys []string, options ...nearcache.ReadOption,
) (map[string]V, error) {
	items, err := c.CacheOf.GetMany(ctx, lists.Map(keys, keyOf[K]), options...)
	return convertKeys(items, Text), err
}

// GetManyFunc reads a batch with a loader.
func (c ByText[K, V]) GetManyFunc(
	ctx context.Context, keys []string, load func(context.Context, []string) (map[string]V, error),
	options ...nearcache.ReadOption,
) (map[string]V, error) {
	items, err := c.CacheOf.GetManyFunc(ctx, lists.Map(keys, keyOf[K]), batchLoaderOf[K](load), options...)
	return convertKeys(items, Text), err
}

// Warm reads items into L1.
func (c ByText[K, V]) Warm(ctx context.Context, texts iter.Seq[string], options nearcache.BulkOptions) error {
	keys := func(yield func(K) bool) {
		texts(func(text string) bool { return yield(keyOf[K](text)) })
	}
	return c.CacheOf.Warm(ctx, keys, options)
}

// Set writes an item.
func (c ByText[K, V]) Set(ctx context.Context, key string, value V, options ...nearcache.WriteOption) error {
	return c.CacheOf.Set(ctx, keyOf[K](key), value, options...)
}

// SetMany writes a batch.
func (c ByText[K, V]) SetMany(ctx context.Context, items map[string]V, options ...nearcache.WriteOption) error {
	return c.CacheOf.SetMany(ctx, convertKeys(items, keyOf[K]), options...)
}

// Update changes an item.
func (c ByText[K, V]) Update(
	ctx context.Context, key string, change func(V, bool) (V, error), options ...nearcache.WriteOption,
) (V, error) {
	return c.CacheOf.Update(ctx, keyOf[K](key), change, options...)
}

// Touch restarts an item's TTL.
func (c ByText[K, V]) Touch(ctx context.Context, key string, options ...nearcache.WriteOption) error {
	return c.CacheOf.Touch(ctx, keyOf[K](key), options...)
}

// Delete removes an item.
func (c ByText[K, V]) Delete(ctx context.Context, key string) error {
	return c.CacheOf.Delete(ctx, keyOf[K](key))
}

// DeleteMany removes a batch.
func (c ByText[K, V]) DeleteMany(ctx context.Context, keys []string) error {
	return c.CacheOf.DeleteMany(ctx, lists.Map(keys, keyOf[K]))
}

// Invalidate invalidates items.
func (c ByText[K, V]) Invalidate(ctx context.Context, keys ...string) error {
	return c.CacheOf.Invalidate(ctx, lists.Map(keys, keyOf[K])...)
}
