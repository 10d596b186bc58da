package nearcache

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
)

// Keyed is a view of a cache with typed keys. A key is an integer, a bool, a string type, a byte array, a pgtype.UUID,
// a type with MarshalText and UnmarshalText, or a struct of these, such as a tenant and an ID:
//
//	type OrderID struct {
//		Tenant string
//		Number int64
//	}
//
//	cache, err := nearcache.New(client, nearcache.Config[Order]{
//		Name: "orders", Prefix: "order:",
//		Load: nearcache.LoadKeyed(db.Order), // func(ctx context.Context, id OrderID) (Order, error)
//	})
//	orders, err := nearcache.NewKeyed[OrderID](cache)
//	order, err := orders.Get(ctx, OrderID{"acme", 42}) // the key "order:acme:42" in Redis
//
// A key is encoded as most programs would by hand: a number in decimal, a bool as true or false, a string unchanged,
// and the fields of a struct joined by colons. Within a field, a colon becomes %3A and a percent sign %25, so that no
// two keys collide. A struct that embeds a type with MarshalText beside other fields is also encoded field by field,
// unless it declares its own MarshalText.
//
// A byte array without MarshalText is encoded in lowercase hexadecimal. A pgtype.UUID has its usual form with hyphens,
// and NULL is "null". A pgtype.UUID that has bytes but is not Valid fails with ErrInvalidKey.
//
// For other methods of the cache, such as Update or Explain, [Keyed.Key] returns the encoded key. All methods may be
// called from any goroutine.
type Keyed[K comparable, V any] struct{ items Items[V] }

// Items are the methods of a cache that [Keyed] calls. [Cache] and [Tagged] have them.
type Items[V any] interface {
	Get(ctx context.Context, key string, options ...ReadOption) (V, error)
	GetMany(ctx context.Context, keys []string, options ...ReadOption) (map[string]V, error)
	Set(ctx context.Context, key string, value V, options ...WriteOption) error
	Delete(ctx context.Context, key string) error
	Invalidate(ctx context.Context, keys ...string) error
}

// NewKeyed returns a view of a cache, without changing the cache. If K cannot be a key, the error says why.
func NewKeyed[K comparable, V any](cache Items[V]) (*Keyed[K, V], error) {
	if err := keycodec.CheckType(reflect.TypeFor[K](), true); err != nil {
		return nil, fmt.Errorf("nearcache: %v cannot be a key: %w", reflect.TypeFor[K](), err)
	}
	return &Keyed[K, V]{cache}, nil
}

// Key returns the encoded key, as the cache's methods take it. An error wraps ErrInvalidKey.
func (c *Keyed[K, V]) Key(key K) (string, error) { return keycodec.Format(key) }

// Get is [Cache.Get].
func (c *Keyed[K, V]) Get(ctx context.Context, key K, options ...ReadOption) (value V, err error) {
	text, err := keycodec.Format(key)
	if err != nil {
		return value, err
	}
	return c.items.Get(ctx, text, options...)
}

// GetMany is [Cache.GetMany]. A [KeyError] holds the encoded key.
func (c *Keyed[K, V]) GetMany(ctx context.Context, keys []K, options ...ReadOption) (map[K]V, error) {
	texts, err := keycodec.FormatAll(keys)
	if err != nil {
		return nil, err
	}
	found, err := c.items.GetMany(ctx, texts, options...)
	items := make(map[K]V, len(found))
	for i, text := range texts {
		if value, ok := found[text]; ok {
			items[keys[i]] = value
		}
	}
	return items, err
}

// Set is [Cache.Set].
func (c *Keyed[K, V]) Set(ctx context.Context, key K, value V, options ...WriteOption) error {
	text, err := keycodec.Format(key)
	if err != nil {
		return err
	}
	return c.items.Set(ctx, text, value, options...)
}

// Delete is [Cache.Delete].
func (c *Keyed[K, V]) Delete(ctx context.Context, key K) error {
	text, err := keycodec.Format(key)
	if err != nil {
		return err
	}
	return c.items.Delete(ctx, text)
}

// Invalidate is [Cache.Invalidate].
func (c *Keyed[K, V]) Invalidate(ctx context.Context, keys ...K) error {
	texts, err := keycodec.FormatAll(keys)
	if err != nil {
		return err
	}
	return c.items.Invalidate(ctx, texts...)
}

// LoadKeyed adapts a loader with typed keys to Config.Load: see [Keyed].
func LoadKeyed[K comparable, V any](
	load func(ctx context.Context, key K) (V, error),
) func(ctx context.Context, key string) (V, error) {
	return func(ctx context.Context, text string) (value V, err error) {
		key, err := ParseKey[K](text)
		if err != nil {
			return value, err
		}
		return load(ctx, key)
	}
}

// LoadManyKeyed adapts a batch loader with typed keys to Config.LoadMany: see [Keyed].
func LoadManyKeyed[K comparable, V any](
	load func(ctx context.Context, keys []K) (map[K]V, error),
) func(ctx context.Context, keys []string) (map[string]V, error) {
	return func(ctx context.Context, texts []string) (map[string]V, error) {
		keys, wrong := make([]K, 0, len(texts)), []error(nil)
		for _, text := range texts {
			key, err := ParseKey[K](text)
			if err != nil {
				wrong = append(wrong, &KeyError{Key: text, Err: err})
				continue
			}
			keys = append(keys, key)
		}
		if len(keys) == 0 {
			return nil, errors.Join(wrong...)
		}
		found, err := load(ctx, keys)
		items := make(map[string]V, len(found))
		for key, value := range found {
			text, err := keycodec.Format(key)
			if err != nil {
				return nil, err
			}
			items[text] = value
		}
		return items, errors.Join(append(wrong, err)...)
	}
}

// ParseKey is the inverse of [Keyed.Key], for callbacks that get encoded keys, such as the tags function of
// [NewTagged]. If the string is not a valid key, the error wraps ErrInvalidKey.
func ParseKey[K comparable](text string) (key K, err error) { return keycodec.Parse[K](text) }
