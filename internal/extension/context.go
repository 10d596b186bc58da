package extension

import (
	"context"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
)

// The commands of go-redis take no options, so their context carries read options such as the staleness bound. A
// derived value that reads through go-redis obeys those options too.

type optionsKey struct{}

// anyOptions is set by the first call of WithOptions. Until then, OptionsIn skips the search of the context.
var anyOptions atomic.Bool

// WithOptions returns a context that carries read options. They replace those of ctx.
func WithOptions(ctx context.Context, o readthrough.Options) context.Context {
	if !anyOptions.Load() {
		anyOptions.Store(true)
	}
	return context.WithValue(ctx, optionsKey{}, o)
}

// OptionsIn returns the read options that a context carries. Their Flags are 0 if there are none.
func OptionsIn(ctx context.Context) (o readthrough.Options) {
	if anyOptions.Load() {
		o, _ = ctx.Value(optionsKey{}).(readthrough.Options)
	}
	return o
}
