package write_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var errDatabase = errors.New("the database has failed")

// writingThrough returns a cache whose Store and Remove are change.
func writingThrough(
	t *testing.T, options nearcache.Options, change func(ctx context.Context, key string) error,
) *nearcache.Cache[string] {
	t.Helper()
	return NewCache(t, Open(t, options), nearcache.Config[string]{
		Codec: nearcache.String(), Load: Always("old"), Remove: change,
		Store: func(ctx context.Context, key, _ string) error { return change(ctx, key) },
	})
}

// sourceWrites are the calls that run Store or Remove for the key "k". The batches also have the key "other".
var sourceWrites = map[string]func(context.Context, *nearcache.Cache[string]) error{
	"Set":    func(ctx context.Context, c *nearcache.Cache[string]) error { return c.Set(ctx, "k", "new") },
	"Delete": func(ctx context.Context, c *nearcache.Cache[string]) error { return c.Delete(ctx, "k") },
	"Update": func(ctx context.Context, c *nearcache.Cache[string]) error {
		_, err := c.Update(ctx, "k", func(string, bool) (string, error) { return "new", nil })
		return err
	},
	"SetMany": func(ctx context.Context, c *nearcache.Cache[string]) error {
		return c.SetMany(ctx, map[string]string{"k": "new", "other": "new"})
	},
	"DeleteMany": func(ctx context.Context, c *nearcache.Cache[string]) error {
		return c.DeleteMany(ctx, []string{"k", "other"})
	},
}

// Redis fails while the database is being written. The invalidation is repeated, whatever the error says.
func TestErrPendingNeedsTheChangeOfTheDatabase(t *testing.T) {
	t.Parallel()
	for name, write := range sourceWrites {
		for outcome, result := range map[string]error{
			"succeeds":           nil,
			"fails":              errDatabase,
			"returns ErrPending": fmt.Errorf("%w: %w", errDatabase, nearcache.ErrPending),
		} {
			RunVirtual(t, name+"/the database "+outcome, func(t *testing.T) {
				server := StartMemory(t)
				cache := writingThrough(t, OptionsFor(server), func(_ context.Context, key string) error {
					time.Sleep(100 * time.Millisecond) // until all keys of a batch have started
					server.Kill()
					if key == "k" {
						return result
					}
					return nil
				})
				Want(t, cache, "k", "old")

				err := write(t.Context(), cache)
				pending, failed := errors.Is(err, nearcache.ErrPending), errors.Is(err, errDatabase)
				if pending != (result == nil) || failed != (result != nil) {
					t.Errorf("matches ErrPending: %t, and the database's error: %t: %v", pending, failed, err)
				}
				server.Refuse(memory.None)
				time.Sleep(time.Second)
				wantStored(t, server, "")
			})
		}
	}
}

func TestQueryThatTimesOutIsNotPending(t *testing.T) {
	t.Parallel()
	for name, write := range sourceWrites {
		RunVirtual(t, name, func(t *testing.T) {
			cache := writingThrough(t, OptionsFor(StartMemory(t)), func(ctx context.Context, key string) error {
				if key == "k" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			err := leaveAfter(t, 100*time.Millisecond, func(ctx context.Context) error { return write(ctx, cache) })
			if errors.Is(err, nearcache.ErrPending) {
				t.Errorf("the error matches ErrPending: %v", err)
			}
		})
	}
}

// The announcement of a write stays pending, also if Store was never called.
func TestPendingAnnouncementDoesNotHideASkippedStore(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Set", "SetMany"} {
		RunVirtual(t, name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			server := StartMemory(t)
			options := OptionsFor(server)
			options.Bus, options.Tracking = bus, nearcache.RequireBus
			cache := writingThrough(t, options, func(context.Context, string) error {
				t.Error("Store was called")
				return nil
			})
			Check(t, server.Pause())
			err = leaveAfter(t, 100*time.Millisecond, func(ctx context.Context) error {
				return sourceWrites[name](ctx, cache)
			})
			if errors.Is(err, nearcache.ErrPending) {
				t.Errorf("the error matches ErrPending: %v", err)
			}
			Check(t, server.Resume())
		})
	}
}

func TestBatchThatSkipsKeysIsNotPending(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := writingThrough(t, OptionsFor(StartMemory(t)), func(context.Context, string) error {
			time.Sleep(time.Second)
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		keys := Numbered("", 500)
		err := cache.DeleteMany(ctx, keys)
		if len(KeyErrorsOf(t, err)) != len(keys) || errors.Is(err, nearcache.ErrPending) {
			t.Errorf("want a KeyError for each key, and no ErrPending: %.300v", err)
		}
	})
}
