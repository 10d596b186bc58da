package write_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func endedContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

// Carts exist only in Redis, and GetFunc supplies the empty one.
func TestAbandonedWriteKeepsTheOnlyCopy(t *testing.T) {
	t.Parallel()
	type carts interface {
		GetFunc(context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption) (string, error)
		Set(context.Context, string, string, ...nearcache.WriteOption) error
		SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	}
	for kind, c := range map[string]struct {
		open func(*testing.T, *nearcache.Client) carts
		want string
	}{
		"Cache": {func(t *testing.T, c *nearcache.Client) carts { return StringCache(t, c, nil) }, "late"},
		"Tagged, which cannot locate the item in time": {func(t *testing.T, c *nearcache.Client) carts {
			return NewTagged(t, c, nearcache.Config[string]{})
		}, "old"},
	} {
		for name, write := range map[string]func(context.Context, carts) error{
			"Set":     func(ctx context.Context, c carts) error { return c.Set(ctx, "7/k", "late") },
			"SetMany": func(ctx context.Context, c carts) error { return c.SetMany(ctx, map[string]string{"7/k": "late"}) },
		} {
			RunVirtual(t, kind+"/"+name, func(t *testing.T) {
				server := StartMemory(t)
				server.SetLatency(time.Millisecond)
				cache := c.open(t, Open(t, OptionsFor(server)))
				_, err := cache.GetFunc(t.Context(), "7/k", Always("empty"))
				Check(t, err)
				Check(t, cache.Set(t.Context(), "7/k", "old"))

				if err := write(endedContext(t), cache); !errors.Is(err, context.Canceled) || errors.Is(err, nearcache.ErrPending) {
					t.Errorf("the write returned %v, want only context.Canceled", err)
				}
				time.Sleep(2 * time.Second)
				if got, err := cache.GetFunc(t.Context(), "7/k", Always("empty")); got != c.want || err != nil {
					t.Errorf("the cart is %q, %v; want %q", got, err, c.want)
				}
			})
		}
	}
}

// The caller has changed the source before, and Load restores the item.
func TestAbandonedTaggedWriteDeletesWhatLoadRestores(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, source := StartMemory(t), NewSource(map[string]string{"7/k": "old"})
		server.SetLatency(time.Millisecond)
		cache := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: source.Load})
		WantTagged(t, cache, "7/k", "old")
		source.Set("7/k", "new")
		if err := cache.Set(endedContext(t), "7/k", "new"); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Set returned %v, want ErrPending", err)
		}
		WantTagged(t, cache, "7/k", "new")
	})
}

func TestEndedWriteThroughBatchLeavesTheOtherKeysAlone(t *testing.T) {
	t.Parallel()
	type cache = *nearcache.Cache[string]
	keys := Numbered("", 500)
	for name, write := range map[string]func(context.Context, cache) error{
		"DeleteMany": func(ctx context.Context, c cache) error { return c.DeleteMany(ctx, keys) },
		"SetMany": func(ctx context.Context, c cache) error {
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "new"
			}
			return c.SetMany(ctx, items)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var started sync.Map
			change := func(ctx context.Context, key string) error {
				if ctx.Err() != nil && !t.Failed() {
					t.Errorf("the write of %q has started after the deadline", key)
				}
				started.Store(key, true)
				time.Sleep(20 * time.Millisecond)
				return nil
			}
			server := StartMemory(t)
			cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
				Codec: nearcache.String(), Load: Always("old"), Remove: change,
				Store: func(ctx context.Context, key, _ string) error { return change(ctx, key) },
			})
			SetAll(t, server, Numbered(Prefix, len(keys)), func(int) string { return "old" })

			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			failures := KeyErrorsOf(t, write(ctx, cache))
			time.Sleep(time.Second)
			for _, key := range keys {
				value, _ := Stored(t, server, Prefix+key)
				if _, reached := started.Load(key); reached == (value == "old") {
					t.Fatalf("Redis holds %q under %q; the source was written: %t", value, key, reached)
				} else if err := failures[key]; !reached && (!errors.Is(err, ctx.Err()) || errors.Is(err, nearcache.ErrPending)) {
					t.Fatalf("the untouched key %q reports %v", key, err)
				}
			}
		})
	}
}

func TestEndedWriteThroughKeepsItsItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
			Codec: nearcache.String(), Store: func(context.Context, string, string) error { return nil },
		})
		Check(t, cache.Set(t.Context(), "k", "old"))
		server.SetLatency(time.Millisecond)
		if err := cache.Set(endedContext(t), "k", "new"); !errors.Is(err, context.Canceled) {
			t.Errorf("Set returned %v, want context.Canceled", err)
		}
		time.Sleep(time.Minute)
		wantStored(t, server, "old")
	})
}

// Redis executes the write after its caller has left, and the reply never arrives.
func TestAbandonedWriteWithoutAReplyKeepsTheOnlyCopy(t *testing.T) {
	t.Parallel()
	type cache = *nearcache.Cache[string]
	for name, write := range map[string]func(context.Context, cache) error{
		"Set":     func(ctx context.Context, c cache) error { return c.Set(ctx, "k", "late") },
		"SetMany": func(ctx context.Context, c cache) error { return c.SetMany(ctx, map[string]string{"k": "late"}) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			carts := StringCache(t, Open(t, OptionsFor(server)), nil)
			_, err := carts.GetFunc(t.Context(), "k", Always("empty"))
			Check(t, err)
			Check(t, write(t.Context(), carts)) // it opens the connection
			server.Do(t, "SET", Prefix+"k", "old")

			server.DelayReplies(time.Minute)
			_ = leaveAfter(t, 50*time.Millisecond, func(ctx context.Context) error { return write(ctx, carts) })
			server.DelayReplies(0)
			server.Cut(memory.Data)
			time.Sleep(time.Minute)
			wantStored(t, server, "late")
		})
	}
}
