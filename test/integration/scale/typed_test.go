//go:build full

package scale_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type config = nearcache.Config[string]

// A feature changes a client and its cache. Options that do not exclude each other share one, to save time.
type feature struct {
	tagged bool
	change func(*nearcache.Options, *config)
}

var features = map[string]feature{
	"Load, write-through, values": {change: func(_ *nearcache.Options, c *config) {
		c.LoadMany, c.MaxConcurrentLoads, c.Version, c.Jitter, c.MaxValueBytes, c.Clone = nil, 8, "1", 0.1, 1000, strings.Clone
		c.Entry = func(string, string) nearcache.EntryOptions { return nearcache.For(time.Hour) }
		c.Store = func(context.Context, string, string) error { return nil }
		c.Remove = func(context.Context, string) error { return nil }
	}},
	"FailSafe, SourceLag, RefreshAhead, Verify": {change: func(o *nearcache.Options, c *config) {
		c.FailSafe = nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: time.Second, RetryAfter: time.Second}
		c.SourceLag, c.RefreshAhead, o.Verify.SampleRate = 10*time.Millisecond, 0.1, 0.01
		c.DetachedRefresh = true
	}},
	"RequestScoped": {change: func(_ *nearcache.Options, c *config) { c.RequestScoped = true }},
	"Tagged, StaleWhileRevalidate, no NegativeTTL": {tagged: true, change: func(_ *nearcache.Options, c *config) {
		c.StaleWhileRevalidate, c.NegativeTTL = time.Minute, 0
		c.DetachedRefresh = true
	}},
}

// items are the methods with many keys that Cache and Tagged share.
type items interface {
	cachetest.Items[string]
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	DeleteMany(context.Context, []string) error
	Warm(context.Context, iter.Seq[string], nearcache.BulkOptions) error
	Clear(context.Context, nearcache.BulkOptions) (int64, error)
}

// A typed is a run with a cache. Its source has each key as its own value, except for the tenth that is absent.
type typed struct {
	*run
	client  *nearcache.Client
	cache   items
	present []string
	down    atomic.Bool
}

func exists(key string) bool { return !strings.HasSuffix(key, "0") }

func openTyped(r *run, f feature) *typed {
	c := &typed{run: r, present: lists.Filter(r.keys, exists)}
	options, config := r.options(), config{Name: "test", Codec: nearcache.String(), NegativeTTL: time.Hour, LoadMany: c.loadMany}
	config.Load = func(ctx context.Context, key string) (string, error) {
		if found, err := c.loadMany(ctx, []string{key}); err != nil || len(found) > 0 {
			return key, err
		}
		return "", nearcache.ErrNotFound
	}
	f.change(&options, &config)
	if c.client = Open(r.T, options); f.tagged {
		c.cache = NewTagged(r.T, c.client, config)
	} else {
		c.cache = NewCache(r.T, c.client, config)
	}
	return c
}

func (c *typed) loadMany(_ context.Context, keys []string) (map[string]string, error) {
	if c.loads.Add(uint64(len(keys))); c.down.Load() {
		return nil, errors.New("the source is down")
	}
	return identity(lists.Filter(keys, exists)), nil
}

func identity(keys []string) map[string]string {
	values := make(map[string]string, len(keys))
	for _, key := range keys {
		values[key] = key
	}
	return values
}

// get returns a step that reads keys, and must find every present item.
func (c *typed) get(keys []string, options ...nearcache.ReadOption) func() error {
	return func() error {
		found, err := c.cache.GetMany(c.Context(), keys, options...)
		if err == nil && slices.ContainsFunc(c.present, func(key string) bool { return found[key] != key }) {
			err = errors.New("an item is missing or wrong")
		}
		return errors.Join(err, want("items", len(found), len(c.present)))
	}
}

// inL1 is a check that L1 answers for every present item.
func (c *typed) inL1() error {
	before := StatsOf(c.client).LocalHits
	return errors.Join(c.get(c.present)(), want("hits in L1", int(StatsOf(c.client).LocalHits-before), len(c.present)))
}

// stored returns the Redis keys of the items, without tags and tombstones.
func (c *typed) stored() (keys []string) {
	for cursor := "0"; ; {
		page := c.redis("SCAN", cursor).([]any)
		for _, key := range page[1].([]any) {
			if key := key.(string); !strings.HasPrefix(key, Prefix+"tag:") && !strings.Contains(key, "\x00nearcache") {
				keys = append(keys, key)
			}
		}
		if cursor = page[0].(string); cursor == "0" {
			return keys
		}
	}
}

func (c *typed) holds(n int) func() error {
	return func() error { return want("items in Redis", len(c.stored()), n) }
}

// snapshot returns a function that puts the items that Redis now holds back.
func (c *typed) snapshot() (restore func()) {
	var pairs []string
	for _, key := range c.stored() {
		pairs = append(pairs, key, c.redis("GET", key).(string))
	}
	return func() { c.redis("MSET", pairs...) }
}

var unpaced = nearcache.BulkOptions{KeysPerSecond: 10_000_000}

func (c *typed) warm() error { return c.cache.Warm(c.Context(), slices.Values(c.keys), unpaced) }

func (c *typed) clear() error {
	done, options := 0, unpaced
	options.Progress = func(n int) { done = n }
	removed, err := c.cache.Clear(c.Context(), options)
	return errors.Join(err, want("removed", int(removed), len(c.present)), want("reported", done, len(c.present)))
}

func fullKeys(keys []string) []string {
	return lists.Map(keys, func(key string) string { return Prefix + key })
}

func TestTyped(t *testing.T) {
	for name, f := range features {
		t.Run(name, func(t *testing.T) {
			compare(t, *smallSize, func(r *run) {
				c, ctx := openTyped(r, f), r.Context()
				values, full := identity(c.present), fullKeys(c.present)
				r.step("SetMany", func() error { return c.cache.SetMany(ctx, values) }, c.holds(len(values)))
				restore := c.snapshot()
				r.step("GetMany from Redis", c.get(c.present), r.loaded(0))
				r.step("GetMany from L1", c.inL1)
				r.step("GetMany with Fresh", c.get(c.present, nearcache.Fresh()))
				r.step("DeleteMany", func() error { return c.cache.DeleteMany(ctx, c.present) }, c.holds(0))
				restore()
				r.step("Invalidate", func() error { return c.cache.Invalidate(ctx, c.present...) }, c.holds(0))
				restore()
				r.step("Invalidate in a scope", inOneScope(ctx, c.present, c.cache.Invalidate), c.holds(0))
				restore()
				r.step("Client.Invalidate", func() error { return c.client.Invalidate(ctx, full...) }, c.holds(0))
				restore()
				r.step("Forget", func() error { return c.client.Forget(ctx, full...) }, c.holds(0))
				restore()
				r.step("Clear", c.clear, c.holds(0))
				restore()
				r.step("InvalidatePrefix", func() error { return c.client.InvalidatePrefix(ctx, Prefix) }, c.holds(0))
				r.step("Warm", c.warm, r.loaded(len(r.keys)), c.inL1)
				if tagged, ok := c.cache.(*nearcache.Tagged[string]); ok {
					tags := slices.Compact(lists.Map(r.keys, func(key string) string { return Tenants(key)[0] }))
					r.step("InvalidateTag", func() error { return tagged.InvalidateTag(ctx, tags...) })
				} else {
					r.step("FLUSHALL", func() error { _, err := r.server.Server.Do("FLUSHALL"); return err })
				}
				r.step("GetMany from the source", c.get(r.keys), func() error {
					return want("keys loaded at least once", min(int(r.loads.Load()), len(r.keys)), len(r.keys))
				})
			})
		})
	}
}

func TestCacheOf(t *testing.T) {
	type id struct{ Tenant, Number int }
	compare(t, *smallSize, func(r *run) {
		cache := NewCache(r.T, Open(r.T, r.options()), nearcache.ConfigOf[id, int]{
			LoadMany: func(_ context.Context, ids []id) (map[id]int, error) {
				r.loads.Add(uint64(len(ids)))
				found := make(map[id]int)
				for _, id := range ids {
					found[id] = id.Number
				}
				return found, nil
			},
		})
		var ids []id
		for n := range r.keys {
			ids = append(ids, id{n / 10, n})
		}
		r.step("GetMany", func() error {
			found, err := cache.GetMany(r.Context(), ids)
			return errors.Join(err, want("items", len(found), len(ids)))
		}, r.loaded(len(ids)))
		r.step("Invalidate", func() error { return cache.Invalidate(r.Context(), ids...) }, func() error {
			return want("keys in Redis", r.redis("DBSIZE").(int), 0)
		})
	})
}

func TestRefreshAndFailSafe(t *testing.T) {
	compare(t, *smallSize, func(r *run) {
		c := openTyped(r, feature{change: func(_ *nearcache.Options, c *config) {
			c.TTL, c.RefreshAhead, c.FailSafe.MaxAge = 10*time.Second, 0.5, time.Hour
			c.DetachedRefresh = true
		}})
		r.step("GetMany", c.get(r.keys), r.loaded(len(r.keys)))
		time.Sleep(6 * time.Second)
		r.step("GetMany of due items", c.get(c.present), func() error {
			return want("loads and refused refreshes", int(r.loads.Load()+StatsOf(c.client).RefreshesRefused), len(c.present))
		})
		c.down.Store(true)
		time.Sleep(11 * time.Second)
		r.step("GetMany of last good values", c.get(c.present), r.loaded(len(c.present)))
	})
}

// Sixteen reads make about a fifth of the items hot. The size is fixed, because RefreshInvalidated is limited to 10,000 a second.
func TestRefreshInvalidatedAndShadow(t *testing.T) {
	compare(t, defaultSize, func(r *run) {
		c := openTyped(r, feature{change: func(_ *nearcache.Options, c *config) {
			c.RefreshInvalidated, c.Shadow.SampleRate = 10_000, 0.01
			c.DetachedRefresh = true
		}})
		r.put(c.present)
		r.step("GetMany", c.get(c.present))
		r.step("GetMany of hits", func() (err error) {
			for range 16 {
				time.Sleep(time.Millisecond)
				err = errors.Join(err, c.inL1())
			}
			return err
		})
		r.step("deletions by another program", func() error { r.redis("DEL", fullKeys(c.present)...); return nil }, func() error {
			return want("items read again", min(len(c.stored()), len(c.present)/8), len(c.present)/8)
		})
	})
}

func TestOutage(t *testing.T) {
	compare(t, *smallSize, func(r *run) {
		c := openTyped(r, feature{change: func(_ *nearcache.Options, c *config) { c.NegativeTTL = 0 }})
		r.put(c.present)
		r.server.Kill()
		r.step("GetMany", c.get(r.keys), r.loaded(len(r.keys)))
		r.step("DeleteMany and its delivery", func() error {
			if err := c.cache.DeleteMany(r.Context(), r.keys); !errors.Is(err, nearcache.ErrPending) {
				return fmt.Errorf("want ErrPending, got %w", err)
			}
			r.server.Refuse(memory.None)
			time.Sleep(10 * time.Second)
			return nil
		}, c.holds(0))
		r.put(c.present)
		r.step("Warm", c.warm, c.inL1)
		r.step("refill", func() error {
			r.server.Cut(memory.All)
			r.redis("SET", "untracked", "changed")
			time.Sleep(10 * time.Second)
			return nil
		}, c.inL1, func() error { return want("items refilled", min(int(c.client.Stats().Losses.Refilled), 1), 1) })
	})
}

func TestWithoutRedis(t *testing.T) {
	compare(t, *smallSize, func(r *run) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		onBus := feature{change: func(o *nearcache.Options, c *config) {
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(r, err)
			r.Cleanup(func() { Check(r, bus.Close(context.Background())) })
			*o = nearcache.Options{Bus: bus, MaxBytes: o.MaxBytes, Logger: o.Logger}
			c.FailSafe.MaxAge, c.SourceLag = time.Hour, 10*time.Millisecond
		}}
		writer, reader := openTyped(r, onBus), openTyped(r, onBus)
		Acquaint(r.T)
		r.step("Warm", reader.warm, r.loaded(len(r.keys)), reader.inL1)
		values := identity(r.keys)
		r.step("SetMany", func() error { return writer.cache.SetMany(r.Context(), values) })
		r.step("GetMany after SetMany", reader.get(r.keys), r.loaded(len(r.keys)), reader.inL1)
		r.step("DeleteMany", func() error { return writer.cache.DeleteMany(r.Context(), r.keys) })
		r.step("GetMany after DeleteMany", reader.get(r.keys), r.loaded(len(r.keys)))
	})
}
