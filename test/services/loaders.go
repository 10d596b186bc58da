package services

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache"
)

// pageSize is the most keys of one GetManyFunc.
const pageSize = 2

// withLoaders reads a cache with GetFunc and GetManyFunc. Each call has its own loader, which checks how it is used.
type withLoaders[V any] struct {
	store[V]
	t             *testing.T
	load          func(context.Context, string) (V, error) // nil: Get uses the cache's LoadMany
	loadMany      func(context.Context, []string) (map[string]V, error)
	requestScoped bool
}

// unwrap returns the cache behind a store.
func unwrap[V any](s store[V]) store[V] {
	if wrapper, ok := s.(withLoaders[V]); ok {
		return wrapper.store
	}
	return s
}

func (s withLoaders[V]) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (V, error) {
	if s.load == nil {
		return s.store.Get(ctx, key, options...)
	}
	c := &call{keys: []string{key}}
	defer c.returned.Store(true)
	return s.GetFunc(ctx, key, func(ctx context.Context, key string) (V, error) {
		defer s.checkLoad(c, key)
		return s.load(ctx, key)
	}, options...)
}

// GetMany reads in pages, so that the refreshes of different calls meet. Those of different requests seldom do.
func (s withLoaders[V]) GetMany(
	ctx context.Context, keys []string, options ...nearcache.ReadOption,
) (map[string]V, error) {
	all := make(map[string]V)
	var failures []error
	for page := range slices.Chunk(keys, pageSize) {
		items, err := s.getPage(ctx, page, options...)
		maps.Copy(all, items)
		failures = append(failures, err)
	}
	return all, errors.Join(failures...)
}

func (s withLoaders[V]) getPage(
	ctx context.Context, keys []string, options ...nearcache.ReadOption,
) (map[string]V, error) {
	c := &call{keys: slices.Clone(keys)}
	defer c.returned.Store(true)
	return s.GetManyFunc(ctx, keys, func(ctx context.Context, keys []string) (map[string]V, error) {
		defer s.checkLoad(c, keys...)
		return s.loadMany(ctx, keys)
	}, options...)
}

// A call is one read that has passed a loader.
type call struct {
	keys     []string
	returned atomic.Bool
}

// checkLoad runs when the loader of a call ends.
func (s withLoaders[V]) checkLoad(c *call, keys ...string) {
	if slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(c.keys, key) }) {
		s.t.Errorf("the loader of a call for %q has got %q", c.keys, keys)
	}
	if s.requestScoped && c.returned.Load() {
		s.t.Errorf("the loader of a call for %q has outlasted that call, despite RequestScoped", c.keys)
	}
}
