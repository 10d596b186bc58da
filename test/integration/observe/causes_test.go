package observe_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/localcache"
)

func loadKey(_ context.Context, key string) (string, error) { return key, nil }

func wantParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in %s", part, text)
		}
	}
}

func TestLoadsAndExpiryDoNotCountAsWrites(t *testing.T) {
	for name, revalidate := range map[string]time.Duration{"expiry": 0, "refresh": time.Hour} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := NewCache(t, client, nearcache.Config[string]{Load: loadKey, TTL: 2 * time.Second, DetachedRefresh: true, StaleWhileRevalidate: revalidate})
			Warm(t, cache, "k", "k")
			time.Sleep(3 * time.Second)
			Want(t, cache, "k", "k")
			time.Sleep(100 * time.Millisecond)
			Warm(t, cache, "k", "k")
			local := client.Stats().Local
			if loads := StatsOf(client).Loads; loads != 2 || local.Invalidations != (localcache.InvalidationStats{}) {
				t.Errorf("%d loads count as %+v", loads, local.Invalidations)
			}
			if revalidate == 0 && local.Evictions.Expired != 1 {
				t.Errorf("one expiry counts as %+v", local.Evictions)
			}

			server.Do(t, "DEL", Prefix+"k")
			Fence(t, client)
			if pushed := client.Stats().Local.Invalidations.Tracking; pushed.Evicted != 1 {
				t.Errorf("one write counts as %+v", pushed)
			}
		})
	}
}

func TestValueThatIsTooLargeIsLogged(t *testing.T) {
	large := strings.Repeat("x", 2<<20)
	for name, test := range map[string]struct {
		maxValueBytes int
		inRedis       bool
		limit         string
	}{
		"loaded":   {10, false, "Config.MaxValueBytes"},
		"fetched":  {10, true, "Config.MaxValueBytes"},
		"above L1": {0, true, "Options.MaxBytes"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, log := StartMemory(t), new(Logs)
			if test.inRedis {
				server.Do(t, "SET", Prefix+"k", large)
			}
			options := OptionsFor(server)
			options.Logger, options.MaxBytes = log.Logger(), 1<<20
			client := Open(t, options)
			cache := NewCache(t, client, nearcache.Config[string]{
				Codec: nearcache.String(), MaxValueBytes: test.maxValueBytes,
				Load: func(context.Context, string) (string, error) { return large, nil },
			})
			Get(t, cache, "k")
			Get(t, cache, "k")
			counted := StatsOf(client).Oversized + client.Stats().Local.Fills.Capacity
			if counted != 2 || strings.Count(log.String(), "limit="+test.limit) != 1 {
				t.Errorf("two reads count as %d, and the log has:\n%s", counted, log)
			}
		})
	}
}

func TestHealthAndExplainNameABypass(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		cache := StringCache(t, client, loadKey)
		cache.SetBypass(nearcache.BypassL1)
		wantParts(t, cache.Explain(t.Context(), "k").String(), "BypassL1")
		item := AskHandler(t, nearcache.InspectHandler(client), "cache=test&key=k").Body
		wantParts(t, item.String(), `"bypassed":"BypassL1"`)
		Check(t, json.Unmarshal(item.Bytes(), new(nearcache.Explanation)))
		health := AskHandler(t, client.HealthHandler(), "").Body
		wantParts(t, health.String(), `"ready":true`, `"bypassed":{"test":"BypassL1"}`)
		Check(t, json.Unmarshal(health.Bytes(), new(nearcache.Health)))

		cache.SetBypass(0)
		if left := client.Health().Bypasses; left != nil {
			t.Errorf("after the bypass: %v", left)
		}
	})
}

func TestInspectHandlerComparesL1WithRedis(t *testing.T) {
	for name, write := range map[string][]string{"deletion": {"DEL", Prefix + "k"}, "same length": {"SET", Prefix + "k", "x"}} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			Warm(t, StringCache(t, client, loadKey), "k", "k")
			handler := nearcache.InspectHandler(client)
			wantParts(t, AskHandler(t, handler, "cache=test&key=k").Body.String(), `"comparison":"same"`)
			server.DropPushes(true)
			server.Do(t, write...)
			wantParts(t, AskHandler(t, handler, "cache=test&key=k").Body.String(), `"comparison":"different"`)
		})
	}
}

func TestLatePushIsNoDifference(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		Warm(t, StringCache(t, client, loadKey), "k", "k")
		server.Freeze(memory.Links)
		server.Do(t, "DEL", Prefix+"k")
		time.AfterFunc(100*time.Millisecond, func() { server.Freeze(memory.None) })
		answer := AskHandler(t, nearcache.InspectHandler(client), "cache=test&key=k").Body.String()
		if !strings.Contains(answer, `"servable":true`) || strings.Contains(answer, "comparison") {
			t.Error(answer)
		}
	})
}

func TestTopShowsTaggedItemsByTheirKeys(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		config := nearcache.Config[string]{Name: "test", Prefix: Prefix, Load: loadKey}
		cache, err := nearcache.NewTagged(client, config, func(string) []string { return []string{"all"} })
		Check(t, err)
		handler, report := nearcache.InspectHandler(client), make(chan string)
		go func() { report <- AskHandler(t, handler, "top=5").Body.String() }()
		synctest.Wait()
		for range 5 {
			_, err := cache.Get(t.Context(), "5")
			Check(t, err)
			Fence(t, client)
		}
		wantParts(t, <-report, `"hot":[{"key":"test:5","count":3}]`, `{"key":"test:5","count":2}`, `"loads":1`)
		wantParts(t, AskHandler(t, handler, "key=test:5").Body.String(), `"comparison":"same"`)
		wantParts(t, AskHandler(t, handler, "").Body.String(), `"test": 0.6`, "?cache=NAME&key=KEY")
	})
}
