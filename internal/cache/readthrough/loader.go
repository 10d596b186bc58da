package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/erased"
)

// The two kinds of loader are interfaces, because wrapping a typed function in a closure would cost each hit of GetFunc
// or GetManyFunc an allocation. Both get the user's keys.

// A KeyLoader loads one item.
type KeyLoader interface {
	Load(ctx context.Context, key string) (erased.Value, error)
}

// A BatchLoader loads several items. It may modify the keys.
type BatchLoader interface {
	LoadMany(ctx context.Context, keys []string) (map[string]erased.Value, error)
}

// An OwnLoader is the loader that a reader has passed with its call. At most one field is set.
type OwnLoader struct {
	Key   KeyLoader
	Batch BatchLoader
}

// Exists reports whether the reader has passed a loader.
func (l OwnLoader) Exists() bool { return l.Key != nil || l.Batch != nil }

// Loads reports whether the cache has Load or LoadMany.
func (s *Spec) Loads() bool { return s.Load != nil || s.LoadMany != nil }

// Reloads reports whether every item can be loaded again, by the cache or by its readers. An item that Redis lacks may
// then exist.
func (s *Spec) Reloads() bool { return s.Loads() || s.LoadPerCall }

// loaders picks the loader of a read, and returns nil for the other kind. A batch prefers LoadMany to Load.
func (s *Spec) loaders(own OwnLoader, batch bool) (KeyLoader, BatchLoader) {
	switch {
	case own.Exists():
		return own.Key, own.Batch
	case s.LoadMany != nil && (batch || s.Load == nil):
		return nil, s.LoadMany
	}
	return s.Load, nil
}
