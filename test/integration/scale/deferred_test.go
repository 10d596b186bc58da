//go:build full

package scale_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// inOneScope returns a step that calls invalidate for each key, as the loop of an import does.
func inOneScope(ctx context.Context, keys []string, invalidate func(context.Context, ...string) error) func() error {
	return func() error {
		unfinished, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			for _, key := range keys {
				if err := invalidate(ctx, key); err != nil {
					return err
				}
			}
			return nil
		})
		if unfinished {
			return errors.Join(err, errors.New("invalidations are unfinished"))
		}
		return err
	}
}

// The larger size is 150,000 keys, which is above the limits of the queues of pending and repeated deletions.
func TestLargeTransaction(t *testing.T) {
	compare(t, 15_000, func(r *run) {
		c := openTyped(r, feature{change: func(*nearcache.Options, *config) {}})
		r.put(r.keys)
		r.step("Invalidate in a scope", inOneScope(r.Context(), r.keys, c.cache.Invalidate), func() error {
			return want("keys in Redis", r.redis("DBSIZE").(int), 0)
		})

		tagged := NewTagged(r.T, Open(r.T, r.options()), config{})
		invalidateTenant := func(ctx context.Context, keys ...string) error {
			tenant, _, _ := strings.Cut(keys[0], "/")
			return tagged.InvalidateTag(ctx, tenant)
		}
		r.step("InvalidateTag in a scope", inOneScope(r.Context(), r.keys, invalidateTenant), func() error {
			return want("generations in Redis", r.redis("DBSIZE").(int), len(r.keys)/10)
		})
	})
}
