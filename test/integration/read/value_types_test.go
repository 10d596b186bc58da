package read_test

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// It is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestHitsDoNotAllocate(t *testing.T) {
	type user struct {
		Name string
		Age  int
	}
	load := func(_ context.Context, key string) (user, error) {
		if key == "absent" {
			return user{}, nearcache.ErrNotFound
		}
		return user{key, 1}, nil
	}
	for name, clone := range map[string]func(user) user{"shared": nil, "cloned": func(u user) user { return u }} {
		t.Run(name, func(t *testing.T) {
			options := OptionsFor(StartRedis(t))
			options.MaxStaleness = Endless
			cache := NewCache(t, Open(t, options), nearcache.Config[user]{Load: load, Clone: clone, NegativeTTL: time.Hour})
			ctx := t.Context()
			for _, key := range []string{"ada", "absent"} {
				Eventually(t, "a hit", func() bool {
					_, _ = cache.Get(ctx, key)
					return InLocal(cache, key)
				})
				for call, read := range map[string]func(){
					"Get":     func() { _, _ = cache.Get(ctx, key) },
					"GetItem": func() { _, _ = cache.GetItem(ctx, key) },
					"GetFunc": func() { _, _ = cache.GetFunc(ctx, key, load) },
				} {
					if n := testing.AllocsPerRun(1000, read); n != 0 {
						t.Errorf("a hit of %s(%q) makes %v allocations", call, key, n)
					}
				}
			}
			keys := []string{"ada"}
			if n := testing.AllocsPerRun(1000, func() { _, _ = cache.GetMany(ctx, keys) }); n > 2 {
				t.Errorf("a hit of GetMany makes %v allocations, and its map needs 2", n)
			}
		})
	}
}

// L1 stores a value inside its entry, whatever its size and alignment.
func TestValuesOfEveryLayout(t *testing.T) {
	t.Parallel()
	passesEveryTier(t, "empty", struct{}{})
	passesEveryTier(t, "byte", byte(7))
	passesEveryTier(t, "large", [300]string{299: "last"})
	passesEveryTier(t, "interface", any("text"))
	passesEveryTier(t, "pointer", new(1.5))
}

func passesEveryTier[V any](t *testing.T, name string, want V) {
	RunVirtual(t, name, func(t *testing.T) {
		var failure error
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[V]{
			Load: func(context.Context, string) (V, error) { return want, failure },
			TTL:  time.Minute, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		})
		expect := func(tier string, got V, err error) {
			t.Helper()
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("from %s: %v, %v", tier, got, err)
			}
		}
		for _, tier := range []string{"the loader", "Redis", "L1"} {
			got, err := cache.Get(t.Context(), "k")
			expect(tier, got, err)
		}
		if !InLocal(cache, "k") {
			t.Error("L1 does not hold the item")
		}
		items, err := cache.GetMany(t.Context(), []string{"k"})
		expect("L1 in a batch", items["k"], err)
		failure = errors.New("the source is down")
		time.Sleep(2 * time.Minute)
		got, err := cache.Get(t.Context(), "k")
		expect("fail-safe", got, err)
	})
}
