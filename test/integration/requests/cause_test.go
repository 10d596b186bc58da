package requests_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// errgroup cancels its context with the first error, which may be another item's ErrNotFound.
func TestCancellationIsNoAnswer(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, load := Open(t, OptionsFor(StartMemory(t))), new(database).load
		cache := NewCache(t, client, nearcache.Config[string]{
			Name: "plain", Prefix: Prefix + "plain:", Load: load,
			Store: func(ctx context.Context, _, _ string) error { <-ctx.Done(); return context.Cause(ctx) },
		})
		tagged := NewTagged(t, client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", Load: load})
		pages, err := derived.New(client, derived.Config[string, string]{Name: "pages", Compute: load})
		Check(t, err)
		keep := func(v string, _ bool) (string, error) { return v, nil }
		for name, call := range map[string]func(context.Context) error{
			"Get":     func(ctx context.Context) error { return errorOf(cache.Get(ctx, "a")) },
			"NoStore": func(ctx context.Context) error { return errorOf(cache.Get(ctx, "b", nearcache.NoStore)) },
			"GetMany": func(ctx context.Context) error { return errorOf(cache.GetMany(ctx, []string{"c", "d"})) },
			"Update":  func(ctx context.Context) error { return errorOf(cache.Update(ctx, "e", keep)) },
			"Set":     func(ctx context.Context) error { return cache.Set(ctx, "f", "v") },
			"Tagged":  func(ctx context.Context) error { return errorOf(tagged.Get(ctx, "7/a")) },
			"derived": func(ctx context.Context) error { return errorOf(pages.Get(ctx, "a")) },
		} {
			cause := fmt.Errorf("another item: %w", nearcache.ErrNotFound)
			ctx, cancel := context.WithCancelCause(t.Context())
			time.AfterFunc(patience, func() { cancel(cause) })
			err := call(ctx)
			if errors.Is(err, nearcache.ErrNotFound) || !errors.Is(err, context.Canceled) || !errors.Is(err, cause) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}

func errorOf[V any](_ V, err error) error { return err }
