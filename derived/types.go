package derived

import (
	"context"
	"reflect"

	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// An anyKey is a key of any type.
type anyKey struct {
	value any
	hash  localcache.Key // has only 64 bits of entropy, so a lookup also compares the key of the result
}

// A payload is the key and the value of a result. It follows the result in the same allocation.
type payload[K comparable, V any] struct {
	key   K
	value V
}

// A resultView is the L1 view of a derived cache. Each entry is really a result followed by its payload, but this type
// names only the result, so that it needs no type parameters.
type resultView = readpolicy.View[result]

// types has the operations that depend on K and V, so that the rest of the cache needs no type parameters.
type types struct {
	key, value reflect.Type

	compute func(ctx context.Context, key any) (erased.Value, error)

	// ownKey returns a copy of a key that shares no memory with it, and its text.
	ownKey func(key any) (own any, text string, err error)

	// newResult returns an empty result, followed by the key and a zero value.
	newResult func(key any) *result
	hasKey    func(r *result, key any) bool
	payloadOf func(*result) (key, value erased.Value)

	newView func(local *localcache.Cache, name string) resultView

	// fill stores a copy of a result with its payload.
	fill func(resultView, localcache.Key, localcache.Token, *result, localcache.Instant, int64) localcache.FillResult
}

func typesOf[K comparable, V any](compute func(context.Context, K) (V, error)) types {
	type stored = erased.Inline[result, payload[K, V]]
	t := types{
		key: reflect.TypeFor[K](), value: reflect.TypeFor[V](),
		ownKey: func(key any) (any, string, error) {
			own := reqctx.Clone(key.(K))
			text, err := keycodec.Format(own)
			return own, text, err
		},
		newResult: func(key any) *result {
			return &(&stored{Value: payload[K, V]{key: key.(K)}}).Header
		},
		hasKey: func(r *result, key any) bool { return erased.After[payload[K, V]](r).key == key.(K) },
		payloadOf: func(r *result) (key, value erased.Value) {
			p := erased.After[payload[K, V]](r)
			return erased.Of(&p.key), erased.Of(&p.value)
		},
		newView: readpolicy.NewInline[result, payload[K, V]],
		fill: func(
			view resultView, k localcache.Key, t localcache.Token, r *result, deadline localcache.Instant, bytes int64,
		) localcache.FillResult {
			entry := stored{Header: *r, Value: *erased.After[payload[K, V]](r)}
			return readpolicy.Inline[payload[K, V]](view).Fill(k, t, entry, deadline, bytes)
		},
	}
	if compute != nil {
		t.compute = func(ctx context.Context, key any) (erased.Value, error) {
			value, err := compute(ctx, key.(K))
			return erased.Of(&value), err
		}
	}
	return t
}
