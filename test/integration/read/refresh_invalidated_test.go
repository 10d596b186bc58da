package read_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// What is read often comes back to L1 without a reader.
func TestRefreshInvalidated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		source := NewSource(map[string]string{"hot": "1", "cold": "1"})
		cache := NewCache(t, client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), Load: source.Load, DetachedRefresh: true, RefreshInvalidated: 100})
		Warm(t, cache, "hot", "1")
		server.Do(t, "SET", Prefix+"cold", "1")
		Want(t, cache, "cold", "1")
		readOften(t, cache, "hot", "1")
		source.Set("hot", "2")
		server.Do(t, "DEL", Prefix+"hot", Prefix+"cold")
		Eventually(t, "the key that is read often is loaded, and in L1", func() bool { return InLocal(cache, "hot") && source.Loads.Load() >= 2 })
		Want(t, cache, "hot", "2")
		if n := StatsOf(client); n.RefreshesInvalidated == 0 || InLocal(cache, "cold") {
			t.Errorf("%d refreshes; the key that was read once is in L1: %t", n.RefreshesInvalidated, InLocal(cache, "cold"))
		}
		_, err := nearcache.New(client, nearcache.Config[string]{Name: "bad", Prefix: Prefix + "bad:", RefreshInvalidated: -1})
		Mentions(t, err, "RefreshInvalidated", "from 0 to 10,000")
	})
}

// After InvalidateTag, no reader asks for the item's former Redis key. Its expiry must not cause a load.
func TestRefreshInvalidatedSkipsItemsOfAnInvalidatedTag(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const ttl = 2 * time.Second
		var source Versions
		cache := NewTagged(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{Codec: nearcache.String(), Load: source.Load, TTL: ttl, DetachedRefresh: true, RefreshInvalidated: 100})
		for range 2000 {
			WantTagged(t, cache, "7/hot", "0 7/hot")
			time.Sleep(time.Microsecond)
		}
		if time.Sleep(ttl * 3 / 2); source.Loads.Load() != 2 {
			t.Fatalf("%d loads, want one more when the hot item expires", source.Loads.Load())
		}
		Check(t, cache.InvalidateTag(t.Context(), "tenant:7"))
		if time.Sleep(2 * ttl); source.Loads.Load() != 2 {
			t.Errorf("%d loads stored a value that no reader can find", source.Loads.Load()-2)
		}
	})
}

// The push of a stored load may arrive long before the reply. The key comes back to L1 all the same.
func TestRefreshInvalidatedWhenThePushOvertakesTheReply(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		loading := NewCheckpoint(t)
		cache := NewCache(t, Open(t, OptionsFor(proxy)), nearcache.Config[string]{
			Codec: nearcache.String(), DetachedRefresh: true, RefreshInvalidated: 100,
			Load: func(context.Context, string) (string, error) {
				loading.Pass()
				return "v", nil
			},
		})
		Warm(t, cache, "hot", "v")
		readOften(t, cache, "hot", "v")
		loading.Arm()
		server.Do(t, "DEL", Prefix+"hot")
		Receive(t, "the key is loaded again", loading.Reached)
		time.Sleep(100 * time.Millisecond)
		proxy.Hold(DataReplies)
		loading.Release()
		time.Sleep(100 * time.Millisecond) // the push has come, and its refresh has begun
		proxy.Release(DataReplies)
		time.Sleep(time.Second)
		if !InLocal(cache, "hot") {
			t.Errorf("the hot key is not in L1: %v", cache.Explain(t.Context(), "hot"))
		}
	})
}

// Invalidations that come faster than the budget are not followed.
func TestStormOfInvalidations(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		cache := NewCache(t, client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), RefreshInvalidated: 1})
		server.Do(t, "SET", Prefix+"a", "1")
		Warm(t, cache, "a", "1")
		readOften(t, cache, "a", "1")
		Eventually(t, "the budget is spent", func() bool {
			server.Do(t, "SET", Prefix+"a", "1")
			return StatsOf(client).RefreshesRefused > 20
		})
		// Each took less than a second, so what was begun is far less than what was refused.
		if n := StatsOf(client); n.RefreshesInvalidated > n.RefreshesRefused/4 {
			t.Errorf("%d refreshes, %d refused", n.RefreshesInvalidated, n.RefreshesRefused)
		}
	})
}

// readOften makes a key hot. One hit in 64 is sampled, by a hash of its time.
func readOften(t *testing.T, cache *nearcache.Cache[string], key, value string) {
	t.Helper()
	for range 2000 {
		Want(t, cache, key, value)
		time.Sleep(time.Microsecond)
	}
}
