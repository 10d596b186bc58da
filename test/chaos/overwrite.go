package main

import (
	"context"
	"math"
	"slices"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// readersOverwrite reports whether the readers of a seed overwrite all that they read from typed caches. Those caches
// then give each reader its own value, which is the default. In other seeds they have ShareValues.
func readersOverwrite(seed uint64) bool { return seed%2 == 1 }

// madeUnknown is the Made of a value that may have been decoded for its reader, and so does not tell its tier.
const madeUnknown oracle.Instant = math.MaxInt64

// configure sets what all typed caches of items have in common.
func (c nodeConfig) configure(config *nearcache.Config[*item], of class) {
	config.Name, config.Prefix, config.Codec = classNames[of], of.prefix(), rig.Codec
	config.ShareValues = !c.Overwrites && config.Clone == nil
}

// asRead returns a cache as the node's readers use it.
func (c nodeConfig) asRead(typed cache) cache {
	if c.Overwrites {
		return overwriting{typed}
	}
	return typed
}

// An overwriting cache overwrites each value that the library returns, and passes on a copy from before. If another
// reader gets that value too, the oracle sees a version that nobody has written.
type overwriting struct{ cache }

func (o overwriting) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (*item, error) {
	value, err := o.cache.Get(ctx, key, options...)
	return take(value), err
}

func (o overwriting) GetItem(ctx context.Context, key string, options ...nearcache.ReadOption) (nearcache.Item[*item], error) {
	read, err := o.cache.GetItem(ctx, key, options...)
	read.Value = take(read.Value)
	return read, err
}

func (o overwriting) GetMany(ctx context.Context, keys []string, options ...nearcache.ReadOption) (map[string]*item, error) {
	values, err := o.cache.GetMany(ctx, keys, options...)
	for key, value := range values {
		values[key] = take(value)
	}
	return values, err
}

// take overwrites a value, and returns what it has held. A value that was overwritten before belongs to no key.
func take(value *item) *item {
	if value == nil {
		return nil
	}
	held := &item{Key: value.Key, Version: value.Version, Made: madeUnknown}
	if slices.Contains(value.Padding, 0) {
		held.Key = -1
	}
	clear(value.Padding)
	value.Key, value.Version = -1, 0
	return held
}

// cloneItem is a Config.Clone.
func cloneItem(value *item) *item {
	clone := *value
	clone.Padding = slices.Clone(value.Padding)
	return &clone
}
