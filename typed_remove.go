package nearcache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/relay"
)

func (c *client) Invalidate(ctx context.Context, keys ...string) error {
	if !relay.IsDelivery(ctx) {
		c.warnOfMistakenKeys("Client.Invalidate", keys)
		c.checkScope(ctx, keys...)
		if c.deferKeys(ctx, keys) {
			return nil
		}
	}
	return c.invalidate(ctx, keys, 0)
}

// invalidate deletes Redis keys, and the items of Tagged caches that the keys name. It writes tombstones that last at
// least goneTTL, so that a disconnected node's FailSafe learns of the deletion later.
func (c *client) invalidate(ctx context.Context, keys []string, goneTTL time.Duration) error {
	if err := checkRedisKeys(keys); err != nil {
		return err
	}
	if !c.node.Begin() {
		return ErrClosed
	}
	defer c.node.End()
	if len(keys) == 0 {
		return nil
	}
	keys = lists.Map(keys, strings.Clone) // the deletions outlive ctx, and the caller may reuse the memory
	failures := make([]error, len(keys))
	copy(failures, c.node.Remote.Delete(ctx, keys, goneTTL))
	for _, t := range c.TaggedCaches() {
		items, indexes := itemsOf(t, keys)
		for n, err := range t.deleteEach(ctx, items) {
			failures[indexes[n]] = errs.Join(failures[indexes[n]], err)
		}
	}
	if len(keys) == 1 {
		return write.FirstFailure(failures)
	}
	return write.JoinFailures(errorsOf(nil), keys, failures)
}

func checkRedisKeys(keys []string) error {
	for _, key := range keys {
		if key == "" || len(key) > keycodec.MaxBytes {
			return fmt.Errorf("%w: it has %d bytes, and must have from 1 to 512 MB", ErrInvalidKey, len(key))
		}
		if err := (keycodec.Space{}).Check(key); err != nil {
			return err
		}
	}
	return nil
}

func (c *client) InvalidatePrefix(ctx context.Context, prefix string) error {
	if prefix == "" {
		return fmt.Errorf("%w: an empty prefix is that of every key of the server: name one", ErrInvalidKey)
	}
	if err := refuseScan(ctx, "InvalidatePrefix"); err != nil && !relay.IsDelivery(ctx) {
		return err
	}
	if !c.node.Begin() {
		return ErrClosed
	}
	defer c.node.End()
	if !relay.IsDelivery(ctx) {
		c.warnOfMistakenPrefix(prefix)
		c.checkScope(ctx, prefix)
	}
	err := c.node.Deleter.DeletePrefix(ctx, strings.Clone(prefix)) // the deletion outlives ctx
	for _, t := range c.TaggedCaches() {
		if item, ok := t.ItemOf(prefix); ok && item != "" {
			// The Redis key of a tagged item does not begin with the user's key, so the scan cannot match a part of the
			// items. Invalidate all of them instead.
			err = errs.Join(err, t.index.InvalidateAll(ctx))
		}
	}
	return err
}

// forgottenFor is how long Redis keeps the tombstones of Forget. A node that was disconnected reads them later, and
// drops its last good values.
const forgottenFor = 30 * 24 * time.Hour

func (c *client) Forget(ctx context.Context, keys ...string) error {
	c.warnOfMistakenKeys("Forget", keys)
	err := c.invalidate(ctx, keys, forgottenFor)
	if errors.Is(err, ErrClosed) || errors.Is(err, ErrInvalidKey) || c.options.withoutRedis() {
		return err
	}
	if !c.node.Begin() {
		return errs.Join(err, ErrClosed)
	}
	defer c.node.End()
	for _, t := range c.TaggedCaches() {
		if items, _ := itemsOf(t, keys); len(items) > 0 {
			items = lists.Map(items, strings.Clone) // the scan outlives ctx
			err = errs.Join(err, c.node.Remote.RunDetached(ctx, func(ctx context.Context) error {
				return t.erase(ctx, items)
			}))
		}
	}
	if err == nil {
		c.warnOfUnopenedTagged(ctx, keys)
	}
	return err
}
