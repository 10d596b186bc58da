package write_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover a transaction behind another library's context. No loader has looked up its context key yet.

type (
	// A wrappingContext only adds methods to its parent, as the session's context of MongoDB's driver 1 does.
	wrappingContext struct{ context.Context }

	// A hidingContext takes a function out of its caller's transaction.
	hidingContext struct{ context.Context }
)

func (c hidingContext) Value(key any) any {
	if key == (transactionKey{}) {
		return nil
	}
	return c.Context.Value(key)
}

func TestInvalidationInAWrappedTransactionIsRepeated(t *testing.T) {
	t.Parallel()
	type invalidation = func(context.Context) error
	writeThrough := func(t *testing.T, invalidate invalidation) *nearcache.Cache[string] {
		return NewCache(t, Open(t, OptionsFor(StartMemory(t))), stringConfig{
			Store:  func(ctx context.Context, _, _ string) error { return invalidate(ctx) },
			Remove: func(ctx context.Context, _ string) error { return invalidate(ctx) },
		})
	}
	for name, wrapped := range map[string]func(context.Context, *testing.T, invalidation) error{
		"a wrapper": func(ctx context.Context, _ *testing.T, invalidate invalidation) error {
			return invalidate(&wrappingContext{ctx})
		},
		"a scope in a wrapper": func(ctx context.Context, _ *testing.T, invalidate invalidation) error {
			return inScope(&wrappingContext{ctx}, invalidate)
		},
		"the context of Store": func(ctx context.Context, t *testing.T, invalidate invalidation) error {
			return writeThrough(t, invalidate).Set(ctx, "other", "row")
		},
		"the context of Remove": func(ctx context.Context, t *testing.T, invalidate invalidation) error {
			return writeThrough(t, invalidate).Delete(ctx, "other")
		},
	} {
		t.Run(name, func(t *testing.T) {
			for call, c := range deferredCalls() {
				RunVirtual(t, call, func(t *testing.T) {
					db, options := new(table), OptionsFor(StartMemory(t))
					client := Open(t, options)
					writer := openScoped(t, client, c.isTagged, db.config())
					reader := openScoped(t, Open(t, options), c.isTagged, db.config())
					ctx, _ := request(t)
					Check(t, wrapped(ctx, t, func(ctx context.Context) error { return c.call(ctx, client, writer) }))
					wantRow(t.Context(), t, reader, lateKey, "old")
					db.rows.Store(lateKey, "new")
					time.Sleep(pending.RepeatDelay + noWait)
					wantRow(t.Context(), t, reader, lateKey, "new")
				})
			}
		})
	}
}

func TestTransactionThatAWrapperHidesDoesNotCount(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, options, logs := new(table), OptionsFor(StartMemory(t)), new(Logs)
		options.Logger = logs.Logger()
		config := db.config()
		config.Store = db.store
		cache := NewCache(t, Open(t, options), config)
		ctx, _ := request(t)
		ctx = hidingContext{ctx}
		Check(t, cache.Invalidate(ctx, lateKey))
		Check(t, inScope(ctx, func(ctx context.Context) error { return update(ctx, cache, lateKey, "new") }))
		if strings.Contains(logs.String(), "may precede its commit") {
			t.Errorf("the log has:\n%s", logs)
		}
	})
}

// The context has another database's transaction. Store ignores it, but passes its context to an invalidation.
func TestSearchForATransactionIsNoLookupOfStore(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		lists := NewCache(t, client, stringConfig{Name: "lists", Prefix: Prefix + "list:", Load: Always("list")})
		cache := NewCache(t, client, stringConfig{
			Prefix: Prefix + "row:", Load: Always("old"),
			Store: func(ctx context.Context, _, _ string) error {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				return lists.Invalidate(ctx, "all")
			},
		})
		ctx, _ := request(t)
		if row, err := cache.Update(ctx, lateKey, exclaim); row != "old!" || err != nil {
			t.Errorf("Update has returned %q, %v", row, err)
		}
	})
}

func TestFirstBatchUnderAWrapperOverlapsOnlyWithoutATransaction(t *testing.T) {
	t.Parallel()
	keys := Numbered("k", 5)
	for name, batch := range map[string]func(context.Context, *testing.T, *nearcache.Client, stringConfig) error{
		"GetMany": func(ctx context.Context, t *testing.T, client *nearcache.Client, config stringConfig) error {
			_, err := NewCache(t, client, config).GetMany(ctx, keys)
			return err
		},
		"GetMany with tags": func(ctx context.Context, t *testing.T, client *nearcache.Client, config stringConfig) error {
			_, err := NewTagged(t, client, stringConfig{Load: config.Load}).GetMany(ctx, keys)
			return err
		},
		"DeleteMany": func(ctx context.Context, t *testing.T, client *nearcache.Client, config stringConfig) error {
			return NewCache(t, client, config).DeleteMany(ctx, keys)
		},
		"an index": func(ctx context.Context, t *testing.T, client *nearcache.Client, config stringConfig) error {
			items := NewCache(t, client, config)
			index, err := nearcache.NewIndex(client, items, nearcache.IndexConfig[string, string, string]{
				Prefix: Prefix + "name:", Keys: func(row string) []string { return []string{row} },
				Find: func(ctx context.Context, name string) (string, string, error) {
					row, err := config.Load(ctx, name)
					return row, name, err
				},
			})
			Check(t, err)
			_, err = index.GetMany(ctx, keys)
			return err
		},
	} {
		for kind, hasTransaction := range map[string]bool{"in a transaction": true, "without one": false} {
			RunVirtual(t, name+" "+kind, func(t *testing.T) {
				var running atomic.Int64
				var overlapped atomic.Bool
				query := func(ctx context.Context, _ string) error {
					if running.Add(1) > 1 {
						overlapped.Store(true)
					}
					defer running.Add(-1)
					time.Sleep(noWait)
					_ = ctx.Value(transactionKey{})
					return nil
				}
				ctx := t.Context()
				if hasTransaction {
					ctx, _ = request(t)
				}
				Check(t, batch(&wrappingContext{ctx}, t, Open(t, OptionsFor(StartMemory(t))), stringConfig{
					Load:   func(ctx context.Context, key string) (string, error) { return key, query(ctx, key) },
					Store:  func(context.Context, string, string) error { return errors.ErrUnsupported },
					Remove: query,
				}))
				if overlapped.Load() == hasTransaction {
					t.Errorf("queries have overlapped: %t", overlapped.Load())
				}
			})
		}
	}
}
