package outage_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// counting returns a loader that says how often it was called, and the number.
func counting() (func(context.Context, string) (string, error), *atomic.Int64) {
	loads := new(atomic.Int64)
	return func(context.Context, string) (string, error) { return fmt.Sprint("load ", loads.Add(1)), nil }, loads
}

// What was loaded while Redis was away is served again within the reader's own bound, and never after this node has written.
func TestLoadsOfAnOutageAreShared(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		options := OptionsFor(server)
		options.MaxStaleness, options.RemoteTimeout = Endless, time.Second
		client := Open(t, options)
		load, loads := counting()
		cache := StringCache(t, client, load)
		lagging := NewCache(t, client, nearcache.Config[string]{Name: "lagging", Prefix: Prefix + "lag:", Codec: nearcache.String(), Load: load, SourceLag: time.Minute})
		short := NewCache(t, client, nearcache.Config[string]{Name: "short", Prefix: Prefix + "short:", Codec: nearcache.String(), Load: load, LocalTTL: time.Millisecond})
		none := NewCache(t, client, nearcache.Config[string]{Name: "none", Prefix: Prefix + "none:", Codec: nearcache.String(), Load: load,
			Entry: func(string, string) nearcache.EntryOptions { return nearcache.EntryOptions{NoStore: true} }})
		server.Kill()
		AwaitDown(t, client)
		expect := func(cache *nearcache.Cache[string], again int64, options ...nearcache.ReadOption) {
			t.Helper()
			before := loads.Load()
			if _ = Get(t, cache, "k", options...); loads.Load() != before+again {
				t.Errorf("%d loads, want %d", loads.Load()-before, again)
			}
		}
		expect(cache, 1)
		expect(cache, 0)
		if items, err := cache.GetMany(t.Context(), []string{"k"}); err != nil || items["k"] != "load 1" {
			t.Errorf("%q, %v", items, err)
		}
		expect(cache, 0, nearcache.MaxStaleness(time.Minute))
		time.Sleep(2 * time.Millisecond)
		expect(cache, 1, nearcache.MaxStaleness(time.Millisecond))
		expect(cache, 1, nearcache.Fresh())
		expect(cache, 1, nearcache.BypassL1)
		expect(cache, 0)
		if err := cache.Delete(t.Context(), "k"); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Delete: %v", err)
		}
		expect(cache, 1)
		expect(cache, 0)
		Check(t, client.Flush(t.Context()))
		expect(cache, 1)

		expect(lagging, 1)
		expect(lagging, 0)
		_ = lagging.Delete(t.Context(), "k") // the replica that the loader reads may not know it yet
		expect(lagging, 1)
		expect(lagging, 1)
		expect(short, 1)
		time.Sleep(2 * time.Millisecond)
		expect(short, 1)
		expect(none, 1)
		expect(none, 1)
		Check(t, server.Restart(t.Context())) // for what waits for it
	})
}

// A load that began before a write of this node is not served after it.
func TestALoadOfAnOutageEndsWithAWrite(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		options := OptionsFor(server)
		options.MaxStaleness, options.RemoteTimeout = Endless, time.Second
		client := Open(t, options)
		items, stop := NewSource(map[string]string{"k": "old"}), NewCheckpoint(t)
		cache := StringCache(t, client, func(ctx context.Context, key string) (string, error) {
			value, err := items.Load(ctx, key)
			stop.Pass()
			return value, err
		})
		server.Kill()
		AwaitDown(t, client)
		stop.Arm()
		first := Reading(t.Context(), cache, "k")
		Receive(t, "the loader has the old value", stop.Reached)
		items.Set("k", "new")
		_ = cache.Delete(t.Context(), "k")
		second := Reading(t.Context(), cache, "k") // waits for the load of the first, and must not be content with it
		stop.Release()
		if a := Receive(t, "the first read ends", first); a.Err != nil {
			t.Error(a.Err)
		}
		if a := Receive(t, "the second read ends", second); a.Value != "new" {
			t.Errorf("after Delete: %+v", a)
		}
		Want(t, cache, "k", "new")
		Check(t, server.Restart(t.Context())) // for the deletion that waits for it
	})
}
