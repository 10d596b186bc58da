// Package cachetest lets one test with string keys run on every kind of cache, also on those with typed keys.
package cachetest

import (
	"context"
	"reflect"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
)

// Items are the calls that most tests need of a Cache, a Tagged or a [ByText].
type Items[V any] interface {
	Get(ctx context.Context, key string, options ...nearcache.ReadOption) (V, error)
	GetMany(ctx context.Context, keys []string, options ...nearcache.ReadOption) (map[string]V, error)
	Set(ctx context.Context, key string, value V, options ...nearcache.WriteOption) error
	Delete(ctx context.Context, key string) error
	Invalidate(ctx context.Context, keys ...string) error
}

// A Name is a typed key that every text is valid for.
type Name string

// WithTTL gives DefaultTTL to a config that New would refuse for its lack of a TTL.
func WithTTL[K comparable, V any](config nearcache.ConfigOf[K, V]) nearcache.ConfigOf[K, V] {
	loads := config.Load != nil || config.LoadMany != nil || config.LoadPerCall
	if config.TTL == 0 && !loads && config.Store == nil && config.Entry == nil {
		config.TTL = nearcache.DefaultTTL
	}
	return config
}

// WithKeys returns a config for keys of type K. Its functions call those of config with the key's text.
func WithKeys[K comparable, V any](config nearcache.Config[V]) (typed nearcache.ConfigOf[K, V]) {
	for field, value := range reflect.ValueOf(config).Fields() {
		if to := reflect.ValueOf(&typed).Elem().FieldByIndex(field.Index); to.Type() == field.Type {
			to.Set(value)
		}
	}
	typed.Load, typed.LoadMany = loaderOf[K](config.Load), batchLoaderOf[K](config.LoadMany)
	if config.Entry != nil {
		typed.Entry = func(key K, value V) nearcache.EntryOptions { return config.Entry(Text(key), value) }
	}
	if config.Store != nil {
		typed.Store = func(ctx context.Context, key K, value V) error { return config.Store(ctx, Text(key), value) }
	}
	if config.Remove != nil {
		typed.Remove = func(ctx context.Context, key K) error { return config.Remove(ctx, Text(key)) }
	}
	return typed
}

func loaderOf[K comparable, V any](load func(context.Context, string) (V, error)) func(context.Context, K) (V, error) {
	if load == nil {
		return nil
	}
	return func(ctx context.Context, key K) (V, error) { return load(ctx, Text(key)) }
}

func batchLoaderOf[K comparable, V any](
	load func(context.Context, []string) (map[string]V, error),
) func(context.Context, []K) (map[K]V, error) {
	if load == nil {
		return nil
	}
	return func(ctx context.Context, keys []K) (map[K]V, error) {
		items, err := load(ctx, lists.Map(keys, Text))
		return convertKeys(items, keyOf[K]), err
	}
}

// Text returns the text of a key, which must have one.
func Text[K comparable](key K) string { return must(keycodec.Format(key)) }

func keyOf[K comparable](text string) K { return must(nearcache.ParseKey[K](text)) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func convertKeys[From, To comparable, V any](items map[From]V, convert func(From) To) map[To]V {
	converted := make(map[To]V, len(items))
	for key, value := range items {
		converted[convert(key)] = value
	}
	return converted
}
