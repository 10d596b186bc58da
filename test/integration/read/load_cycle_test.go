package read_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A loader that would wait for itself gets an error that says so, long before its time is over, by whatever way it comes to itself.
func TestLoadersThatWaitForThemselves(t *testing.T) {
	t.Parallel()
	type read func(context.Context, *nearcache.Cache[string], string) error
	ways := map[string]read{
		"Get": func(ctx context.Context, c *nearcache.Cache[string], key string) error {
			_, err := c.Get(ctx, key)
			return err
		},
		"GetMany": func(ctx context.Context, c *nearcache.Cache[string], key string) error {
			_, err := c.GetMany(ctx, []string{key, "z" + key})
			return err
		},
		"NoStore": func(ctx context.Context, c *nearcache.Cache[string], key string) error {
			_, err := c.Get(ctx, key, nearcache.NoStore)
			return err
		},
	}
	for name, inner := range ways {
		for _, batch := range []bool{false, true} {
			label := name
			if batch {
				label += " in LoadMany"
			}
			RunVirtual(t, label, func(t *testing.T) {
				// "a" needs "b" of another cache, which needs "a". Items that begin with z need nothing.
				var one, other *nearcache.Cache[string]
				client := Open(t, OptionsFor(StartRedis(t)))
				needs := func(next func() *nearcache.Cache[string], key string) func(context.Context, string) (string, error) {
					return func(ctx context.Context, wanted string) (string, error) {
						if wanted[0] == 'z' {
							return "v", nil
						}
						return "v", inner(ctx, next(), key)
					}
				}
				config := func(which string, load func(context.Context, string) (string, error)) nearcache.Config[string] {
					c := nearcache.Config[string]{Name: label + which, Prefix: Prefix + label + which + ":", Codec: nearcache.String(), LoadTimeout: Patience}
					if !batch {
						c.Load = load
						return c
					}
					c.LoadMany = func(ctx context.Context, keys []string) (map[string]string, error) {
						items := make(map[string]string)
						for _, key := range keys {
							value, err := load(ctx, key)
							if err != nil {
								return nil, err
							}
							items[key] = value
						}
						return items, nil
					}
					return c
				}
				one = NewCache(t, client, config("1", needs(func() *nearcache.Cache[string] { return other }, "b")))
				other = NewCache(t, client, config("2", needs(func() *nearcache.Cache[string] { return one }, "a")))
				began := time.Now()
				if err := inner(t.Context(), one, "a"); !errors.Is(err, nearcache.ErrLoadCycle) {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
				if time.Since(began) > time.Second {
					t.Errorf("it took %v", time.Since(began))
				}
			})
		}
	}
}

// Two items that need each other, and are loaded by different readers at the same time: neither load is inside of the other.
func TestTwoLoadersThatWaitForEachOther(t *testing.T) {
	t.Parallel()
	var cache *nearcache.Cache[string]
	var calls atomic.Int64
	begun := make(chan struct{})
	cache = NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{Codec: nearcache.String(), LoadTimeout: Patience,
		Load: func(ctx context.Context, key string) (string, error) {
			if calls.Add(1) == 2 {
				close(begun)
			}
			<-begun
			return cache.Get(ctx, map[string]string{"a": "b", "b": "a"}[key])
		}})
	ended := make(chan error, 1)
	go func() {
		_, err := cache.GetMany(t.Context(), []string{"a", "b"})
		ended <- err
	}()
	if err := Receive(t, "both loads end", ended); !errors.Is(err, nearcache.ErrLoadCycle) {
		t.Errorf("%v", err)
	}
}

// Each row is the parent of the previous one, and the last row's parent is the first. The loaders must come to rest,
// even while the read still waits for another key.
func TestLoadCycleEndsWithItsRead(t *testing.T) {
	for name, test := range map[string]struct {
		rows, slots int
		hides       bool
	}{
		"its own parent":     {rows: 1},
		"three rows":         {rows: 3},
		"MaxConcurrentLoads": {rows: 3, slots: 2},
		"an unwrapped error": {rows: 1, hides: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var cache *nearcache.Cache[string]
			var queries atomic.Int64
			load := func(ctx context.Context, key string) (string, error) {
				row, err := strconv.Atoi(key)
				if err != nil {
					return key, background.Pause(ctx, time.Second)
				}
				queries.Add(1)
				time.Sleep(10 * time.Millisecond)
				path, err := cache.Get(ctx, strconv.Itoa((row+1)%test.rows))
				if test.hides && err != nil {
					err = errors.New(err.Error())
				}
				return path, err
			}
			config := nearcache.Config[string]{Load: load, MaxConcurrentLoads: test.slots}
			cache = NewCache(t, Open(t, OptionsFor(StartRedis(t))), config)
			_, err := cache.GetMany(t.Context(), []string{"0", "slow"})
			Mentions(t, err, nearcache.ErrLoadCycle.Error())
			time.Sleep(5 * time.Second)
			if n := queries.Load(); n != int64(test.rows) {
				t.Errorf("%d rows took %d queries", test.rows, n)
			}
		})
	}
}

func TestSlowInnerItemOutlivesItsOuterLoad(t *testing.T) {
	for name, leased := range map[string]bool{"at once": false, "after a lease": true} {
		RunVirtual(t, name, func(t *testing.T) {
			var source slowSource
			server := StartRedis(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), source.load)
			if leased {
				server.Do(t, "SET", Prefix+"inner", l2.NewWriteMarker(""), "PX", "20")
			}
			_, err := cache.GetFunc(t.Context(), "outer", func(ctx context.Context, _ string) (string, error) {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				return cache.Get(ctx, "inner")
			})
			Mentions(t, err, "deadline")
			time.Sleep(time.Second)
			source.wantNoLoads(t, func() { Want(t, cache, "inner", "inner") })
		})
	}
}
