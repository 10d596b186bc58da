package nearcachetest

import (
	"context"

	"github.com/go-nearcache/nearcache"
)

// A Reader is a node that the assertions read from, such as a *nearcache.Cache[V]. For a missing item, Get must return
// nearcache.ErrNotFound or an error that wraps it.
type Reader[V any] interface {
	Get(ctx context.Context, key string, options ...nearcache.ReadOption) (V, error)
}

// ReaderFunc adapts a function to a Reader. Use it for the program's own read path, or for a read with options.
type ReaderFunc[V any] func(ctx context.Context, key string) (V, error)

// Get calls the function, and ignores the options.
func (f ReaderFunc[V]) Get(ctx context.Context, key string, _ ...nearcache.ReadOption) (V, error) {
	return f(ctx, key)
}
