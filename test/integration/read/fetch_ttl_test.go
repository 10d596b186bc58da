package read_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Readers that arrive right after a batch would otherwise fetch and decode its values again.
func TestGetManyFillsL1BeforeItReturns(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		keys := Numbered("k", 20)
		SetAll(t, server, Numbered(Prefix+"k", len(keys)), func(int) string { return "v" })
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, nil)
		for range 2 {
			_, err := cache.GetMany(t.Context(), keys)
			Check(t, err)
		}
		if fetched := StatsOf(client).RemoteHits; fetched != uint64(len(keys)) {
			t.Errorf("%d values were fetched for %d keys", fetched, len(keys))
		}
	})
}

func TestGetManyAsksNoTypeOfAbsentKeys(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		items, err := cache.GetMany(t.Context(), Numbered("k", 20))
		if types := Calls(t, server, "type"); err != nil || len(items) > 0 || types > 0 {
			t.Errorf("%v, %v after %d TYPE commands", items, err, types)
		}
	})
}

// withoutTracking returns a cache whose node has lost its tracking connection. Redis holds the keys for another 20 s.
func withoutTracking(t *testing.T, keys []string, config nearcache.Config[string]) (*Proxy, *nearcache.Cache[string]) {
	server := StartMemory(t)
	proxy := StartProxy(t, server)
	client := Open(t, OptionsFor(proxy))
	config.Name, config.Prefix, config.Codec, config.TTL = "items", Prefix, nearcache.String(), time.Hour
	cache := NewCache(t, client, config)
	proxy.RefuseLinks(true)
	AwaitDown(t, client)
	for _, key := range keys {
		server.Do(t, "SET", Prefix+key, "stored", "EX", "20")
	}
	return proxy, cache
}

func getAll(t *testing.T, cache *nearcache.Cache[string], keys []string) {
	t.Helper()
	if items, err := cache.GetMany(t.Context(), keys); err != nil || len(items) != len(keys) {
		t.Fatalf("%d of %d items: %v", len(items), len(keys), err)
	}
}

// While tracking is down, every read goes to Redis, and L1 caches nothing.
func TestGetManyAsksNoTTLsThatNothingUses(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("k", 20)
		proxy, cache := withoutTracking(t, keys, nearcache.Config[string]{})
		getAll(t, cache, keys)
		if n := proxy.Count("PTTL"); n > 0 {
			t.Errorf("%d PTTL commands", n)
		}
		if last := cache.Explain(t.Context(), keys[0]).LastRejection; last == nil || !strings.Contains(last.Reason, "tracking") {
			t.Errorf("Explain does not blame tracking: %+v", last)
		}

		proxy.RefuseLinks(false)
		Eventually(t, "a batch fills L1 again", func() bool {
			getAll(t, cache, keys)
			return InLocal(cache, keys[0])
		})
	})
}

func TestGetManyRefreshesWhileTrackingIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("k", 2)
		_, cache := withoutTracking(t, keys, nearcache.Config[string]{DetachedRefresh: true, StaleWhileRevalidate: time.Minute, Load: Always("new")})
		getAll(t, cache, keys)
		time.Sleep(time.Second)
		Want(t, cache, keys[0], "new", nearcache.NoStore)
	})
}

// FailSafe.MaxAge counts from a value's expiry, which only its TTL tells.
func TestGetManySavesLastGoodValuesWhileTrackingIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("k", 2)
		proxy, cache := withoutTracking(t, keys, nearcache.Config[string]{
			FailSafe: nearcache.FailSafe{MaxAge: time.Second},
			Load:     func(context.Context, string) (string, error) { return "", errors.New("the database is down") },
		})
		getAll(t, cache, keys)
		time.Sleep(2 * time.Second)
		proxy.Refuse(true)
		Want(t, cache, keys[0], "stored")
	})
}

// A key expires and is loaded again between the two commands of a fetch. Nobody announces that on a bus.
func TestExpiredValueDoesNotGetTheNextTTL(t *testing.T) {
	modes := map[string]func(*testing.T, *nearcache.Options){
		"tracking": func(*testing.T, *nearcache.Options) {},
		"bus": func(t *testing.T, options *nearcache.Options) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			options.Tracking, options.Bus = nearcache.RequireBus, bus
		},
	}
	reads := map[string]func(*testing.T, *nearcache.Cache[string]){
		"Get": func(t *testing.T, cache *nearcache.Cache[string]) { Get(t, cache, "k") },
		"GetMany": func(t *testing.T, cache *nearcache.Cache[string]) {
			_, err := cache.GetMany(t.Context(), []string{"k", "other"})
			Check(t, err)
		},
	}
	for mode, configure := range modes {
		for method, read := range reads {
			RunVirtual(t, mode+"/"+method, func(t *testing.T) {
				server := StartMemory(t)
				options := OptionsFor(server)
				configure(t, &options)
				cache := StringCache(t, Open(t, options), nil)
				time.Sleep(time.Minute) // the node has joined its bus
				server.Do(t, "SET", Prefix+"k", "old", "PX", "50")
				var commands atomic.Int64
				server.Observe(func(command []string) {
					if slices.Contains(command, Prefix+"k") && commands.Add(1) == 2 {
						time.Sleep(50 * time.Millisecond)
						server.Do(t, "SET", Prefix+"k", "new", "PX", "60000")
					}
				})
				read(t, cache)
				time.Sleep(2 * time.Second)
				Want(t, cache, "k", "new")
			})
		}
	}
}
