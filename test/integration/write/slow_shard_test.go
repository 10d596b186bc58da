package write_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestSlowShardFailsOnlyItsOwnKeys(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	const slowSlot, healthySlot = "{a}", "{b}"
	slow, healthy := n.OwnerOf(t, slowSlot), n.OwnerOf(t, healthySlot)
	if slow == healthy {
		t.Fatal("one shard has both slots")
	}
	load := new(Versions).Load
	type write func(ctx context.Context, keys ...string) error
	for name, c := range map[string]struct {
		open  func(*testing.T, *nearcache.Client) write
		holds bool // the write leaves a key in Redis
	}{
		"SetMany": {holds: true, open: func(t *testing.T, client *nearcache.Client) write {
			cache := StringCache(t, client, load)
			return func(ctx context.Context, keys ...string) error {
				return cache.SetMany(ctx, map[string]string{keys[0]: "new", keys[1]: "new"})
			}
		}},
		"InvalidateTag": {holds: true, open: func(t *testing.T, client *nearcache.Client) write {
			return NewTagged(t, client, stringConfig{Load: load}).InvalidateTag
		}},
		"DeleteMany": {open: func(t *testing.T, client *nearcache.Client) write {
			cache := StringCache(t, client, load)
			return func(ctx context.Context, keys ...string) error { return cache.DeleteMany(ctx, keys) }
		}},
		"Client.Invalidate": {open: func(_ *testing.T, client *nearcache.Client) write {
			return func(ctx context.Context, keys ...string) error {
				return client.Invalidate(ctx, Prefix+keys[0], Prefix+keys[1])
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			client := Open(t, OptionsAt(healthy.Addr()))
			do := c.open(t, client)
			slow.Do(t, "CLIENT", "PAUSE", "600000", "WRITE")
			defer slow.Do(t, "CLIENT", "UNPAUSE")

			// On a busy machine, the healthy shard can miss the deadline too. The next attempt gets more time.
			var key string
			for timeout := 50 * time.Millisecond; ; timeout *= 4 {
				key = fmt.Sprint(healthySlot, name, timeout)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				failed := slices.Collect(maps.Keys(KeyErrorsOf(t, do(ctx, slowSlot, key))))
				cancel()
				if len(failed) == 1 && strings.Contains(failed[0], slowSlot) {
					break
				}
				if timeout > 10*time.Second {
					t.Fatalf("%q have failed, want only the slow shard's key", failed)
				}
			}
			if !c.holds {
				n.Write(t, key, "later")
			}

			slow.Do(t, "CLIENT", "UNPAUSE")
			Check(t, client.Close(Bounded(t))) // it finishes the background work
			found := healthy.Do(t, "KEYS", "*"+key)
			if keys, err := found.AsStrSlice(); len(keys) != 1 {
				t.Errorf("the healthy shard holds %q, %v; want the key %q", keys, err, key)
			}
		})
	}
}

func TestSetManyWithStoreRejectsAnInvalidTTLOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		config := stringConfig{Store: func(context.Context, string, string) error { return nil }}
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		err := cache.SetMany(t.Context(), map[string]string{"a": "1", "b": "2"}, nearcache.TTL(-1))
		if err == nil || len(KeyErrorsOf(t, err)) > 0 {
			t.Errorf("got %v, want one error for the call", err)
		}
	})
}
