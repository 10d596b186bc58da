package main

import (
	"context"
	"errors"
	"strings"

	"github.com/go-nearcache/nearcache"
)

// A nestedCache has a loader that reads another cache. If that read missed an acknowledged invalidation, the old input would
// stay in Redis for the whole TTL.
type nestedCache struct {
	*nearcache.Cache[uint64]
	input *nearcache.Cache[uint64]
}

// newNestedCache gives the loader of config to the input cache.
func newNestedCache(client *nearcache.Client, config nearcache.Config[uint64]) (committedCache, error) {
	inputConfig := config
	inputConfig.Name, inputConfig.Prefix = config.Name+", input", strings.TrimSuffix(config.Prefix, ":")+"-input:"
	input, err := nearcache.New(client, inputConfig)
	if err != nil {
		return nil, err
	}
	config.Load = func(ctx context.Context, key string) (uint64, error) { return input.Get(ctx, key) }
	derived, err := nearcache.New(client, config)
	return nestedCache{derived, input}, err
}

// invalidate follows docs/derived.md: Redis acknowledges the invalidation of the input before that of the derived item is sent.
func (d nestedCache) invalidate(ctx context.Context, key string) error {
	for {
		err := d.input.Invalidate(context.WithoutCancel(ctx), key)
		if err == nil || errors.Is(err, nearcache.ErrClosed) {
			return errors.Join(err, d.Invalidate(ctx, key))
		}
		backOff(failurePause)
	}
}
