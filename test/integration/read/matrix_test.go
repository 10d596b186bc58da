package read_test

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The options of a cache may be combined, and its guarantees hold. This test has every pair of options, and all options but one.
func TestMatrixOfOptions(t *testing.T) {
	t.Parallel()
	testOptions(t, isFewOrMost)
}

func isFewOrMost(set, all int) bool { return set <= 2 || set >= all-1 }

// testOptions tests the combinations of options that it is told to, by the number of options that they set.
func testOptions(t *testing.T, wanted func(set, all int) bool) {
	options := []struct {
		name string
		set  func(*nearcache.Config[string], *WriteThrough)
	}{
		{"batch", func(c *nearcache.Config[string], db *WriteThrough) {
			load := c.Load
			c.Load, c.LoadMany = nil, func(ctx context.Context, keys []string) (map[string]string, error) {
				values := map[string]string{"stranger": "v"}
				for _, key := range keys {
					switch value, err := load(ctx, key); {
					case err == nil:
						values[key] = value
					case !errors.Is(err, nearcache.ErrNotFound):
						return nil, err
					}
				}
				return values, nil
			}
		}},
		{"negative", func(c *nearcache.Config[string], _ *WriteThrough) { c.NegativeTTL = time.Minute }},
		{"jitter", func(c *nearcache.Config[string], _ *WriteThrough) { c.Jitter = 0.5 }},
		{"entry", func(c *nearcache.Config[string], _ *WriteThrough) {
			c.Entry = func(string, string) nearcache.EntryOptions {
				return nearcache.EntryOptions{TTL: time.Hour, LocalTTL: time.Minute}
			}
		}},
		{"refresh", func(c *nearcache.Config[string], _ *WriteThrough) {
			c.RefreshAhead = 0.99
			c.DetachedRefresh = true
		}},
		{"revalidate", func(c *nearcache.Config[string], _ *WriteThrough) {
			c.RefreshAhead, c.StaleWhileRevalidate = 0, time.Hour
			c.DetachedRefresh = true
		}},
		{"failsafe", func(c *nearcache.Config[string], _ *WriteThrough) { c.FailSafe.MaxAge = time.Hour }},
		{"clone", func(c *nearcache.Config[string], _ *WriteThrough) { c.Clone = strings.Clone }},
		{"through", func(c *nearcache.Config[string], db *WriteThrough) { c.Store, c.Remove = db.Store, db.Remove }},
		{"limit, refresh, shadow", func(c *nearcache.Config[string], _ *WriteThrough) {
			c.MaxValueBytes, c.RefreshInvalidated, c.Shadow = 100, 100, nearcache.Shadow{SampleRate: 1}
			c.DetachedRefresh = true
		}},
	}
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	failure := errors.New("the database is on fire")
	var combinations []uint
	for combination := range uint(1) << len(options) {
		if wanted(bits.OnesCount(combination), len(options)) {
			combinations = append(combinations, combination)
		}
	}
	for _, combination := range combinations {
		ctx := Bounded(t)
		name := fmt.Sprintf("%03x", combination)
		db := &WriteThrough{Source: NewSource(map[string]string{"a": "1", "b": "2"}), Stop: NewCheckpoint(t)}
		var broken atomic.Bool
		config := nearcache.Config[string]{
			Name: name, Prefix: Prefix + name + ":", Codec: nearcache.String(), LoadTimeout: Patience,
			Load: func(ctx context.Context, key string) (string, error) {
				if broken.Load() {
					return "", failure
				}
				return db.Load(ctx, key)
			},
		}
		for i, option := range options {
			if combination&(1<<i) != 0 {
				option.set(&config, db)
				name += " " + option.name
			}
		}
		cache := NewCache(t, client, config)
		expect := func(step, key, value string, options ...nearcache.ReadOption) {
			t.Helper()
			if got, err := cache.Get(ctx, key, options...); got != value || err != nil {
				t.Errorf("%s: %s: %q, %v, want %q", name, step, got, err, value)
			}
		}
		expect("load", "a", "1")
		for range 2 {
			items, err := cache.GetMany(ctx, []string{"a", "b", "absent"})
			if err != nil || len(items) != 2 || items["a"] != "1" || items["b"] != "2" {
				t.Errorf("%s: GetMany: %q, %v", name, items, err)
			}
		}
		db.Set("a", "3")
		server.Do(t, "DEL", config.Prefix+"a")
		expect("deleted by another", "a", "3", nearcache.Fresh())
		db.Set("a", "4")
		Check(t, cache.Set(ctx, "a", "4"))
		expect("set", "a", "4")
		if value, err := cache.Update(ctx, "a", func(current string, _ bool) (string, error) {
			db.Set("a", "4+")
			return strings.TrimSuffix(current, "+") + "+", nil // a refresh may have brought the new one from the source
		}); value != "4+" || err != nil {
			t.Errorf("%s: update: %q, %v", name, value, err)
		}
		expect("updated", "a", "4+")
		db.Set("a", "5")
		server.Do(t, "SET", config.Prefix+"a", "5", "EX", "600")
		expect("set by another", "a", "5", nearcache.Fresh())
		expect("set by another, in L1", "a", "5")

		broken.Store(true)
		server.Do(t, "DEL", config.Prefix+"a")
		if value, err := cache.Get(ctx, "a", nearcache.Fresh()); !errors.Is(err, failure) {
			t.Errorf("%s: a fresh read while the loader fails: %q, %v", name, value, err)
		}
		value, err := cache.Get(ctx, "a")
		if config.FailSafe.MaxAge > 0 && (value != "5" || err != nil) || config.FailSafe.MaxAge == 0 && !errors.Is(err, failure) {
			t.Errorf("%s: while the loader fails: %q, %v", name, value, err)
		}
		broken.Store(false)
		Check(t, cache.Delete(ctx, "a"))
		if config.Remove == nil {
			expect("deleted", "a", "5")
		} else if _, err := cache.Get(ctx, "a"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("%s: deleted: %v", name, err)
		}
		Check(t, cache.Close(ctx))
	}
	// No combination leaves a lease behind, in the key itself.
	Eventually(t, "loads in the background have ended", func() bool {
		for _, combination := range combinations {
			for _, key := range []string{"a", "b"} {
				if value, _ := Stored(t, server, fmt.Sprintf("%s%03x:%s", Prefix, combination, key)); strings.HasPrefix(value, "\x00nearcache\x00lease") {
					return false
				}
			}
		}
		return true
	})
}
