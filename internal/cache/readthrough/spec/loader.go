package spec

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

// MaxBatch is the most keys that one call of LoadMany gets, because databases limit the length of a key list.
const MaxBatch = 500

// Refreshes reports whether a reader can start a refresh. That needs the reader's own loader or the cache's.
func (s *Spec) Refreshes(own OwnLoader) bool {
	return own.Exists() || s.Loads() || s.Extends
}
