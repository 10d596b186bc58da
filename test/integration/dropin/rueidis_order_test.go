package dropin_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/memoryredis"
)

// Whatever has shown a write, or synchronizes, DoCache no longer answers from before the write.
func TestRueidisReadsInOrder(t *testing.T) {
	t.Parallel()
	const key = Prefix + "k"
	large := strings.Repeat("n", 1<<19)
	for name, step := range map[string]func(*testing.T, rueidis.Client){
		"a lock": func(t *testing.T, c rueidis.Client) {
			Check(t, c.Do(t.Context(), c.B().Set().Key("lock").Value("v").Nx().Build()).Error())
		},
		"a pop on a dedicated connection": func(t *testing.T, c rueidis.Client) {
			d, release := c.Dedicate()
			defer release()
			Check(t, d.Do(t.Context(), c.B().Lpop().Key("jobs").Build()).NonRedisError())
		},
		"Do": func(t *testing.T, c rueidis.Client) {
			Check(t, c.Do(t.Context(), c.B().Strlen().Key(key).Build()).Error())
		},
		"another command": func(t *testing.T, c rueidis.Client) {
			Check(t, c.DoCache(t.Context(), c.B().Strlen().Key(key).Cache(), time.Hour).Error())
		},
		"an oversized reply": func(t *testing.T, c rueidis.Client) {
			Check(t, c.DoCache(t.Context(), c.B().Getrange().Key(key).Start(0).End(-1).Cache(), time.Hour).Error())
		},
		"MGET": func(t *testing.T, c rueidis.Client) {
			got := Texts(t, c.DoCache(t.Context(), c.B().Mget().Key(key, Prefix+"second").Cache(), time.Hour))
			if !slices.Equal(got, []string{large, "new"}) {
				t.Errorf("MGET returned %.10q, which Redis never held", got)
			}
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", key, "old")
			options := OptionsFor(server)
			options.MaxBytes = 1 << 20
			_, client := Wrapped(t, options)
			warmGet(t, client, key, "old")
			server.Freeze(memoryredis.Links)
			defer server.Freeze(memoryredis.None)
			server.Do(t, "MSET", key, large, Prefix+"second", "new")
			if _, hit := cachedGet(t, client, key); !hit {
				t.Fatal("the invalidation has arrived")
			}
			step(t, client)
			if got, _ := cachedGet(t, client, key); got != large {
				t.Errorf("read %q", got)
			}
		})
	}
}

func TestRueidisSlidingSessionsCostNoMore(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const requests = 1000
		server := StartMemory(t)
		_, client := Wrapped(t, OptionsFor(server))
		var sent atomic.Int64
		server.Observe(func([]string) { sent.Add(1) })
		for i := range requests {
			key := fmt.Sprint(Prefix, i%100)
			Check(t, client.DoCache(t.Context(), client.B().Get().Key(key).Cache(), time.Hour).NonRedisError())
			Check(t, client.Do(t.Context(), client.B().Set().Key(key).Value("v").Build()).Error())
		}
		if sent.Load() > 2*requests*11/10 {
			t.Errorf("%d commands became %d", 2*requests, sent.Load())
		}
	})
}

func TestRueidisTTLAndBypass(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const key = Prefix + "k"
		server := StartMemory(t)
		server.Do(t, "SET", key, "v", "EX", "100")
		node, client := Wrapped(t, OptionsFor(server))
		warmGet(t, client, key, "v")
		time.Sleep(30 * time.Second)
		for _, bypass := range []nearcache.Bypass{0, nearcache.BypassL1, 0} {
			Check(t, node.SetBypass(t.Context(), "", bypass))
			result := client.DoCache(t.Context(), client.B().Ttl().Key(key).Cache(), time.Hour)
			_, hit := cachedGet(t, client, key)
			if ttl, err := result.AsInt64(); ttl != 70 || err != nil || result.IsCacheHit() != (bypass == 0) || hit != (bypass == 0) {
				t.Errorf("%v: TTL %d, %v, hits: %t and %t", bypass, ttl, err, result.IsCacheHit(), hit)
			}
		}
	})
}

func TestRueidisHonorsDisableRetry(t *testing.T) {
	t.Parallel()
	for _, disabled := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint(disabled), func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			OneConnection(&options)
			options.Redis.DisableRetry = disabled
			_, client := Wrapped(t, options)
			var attempts atomic.Int64
			server.Observe(func(command []string) {
				if command[0] == "GET" && attempts.Add(1) == 1 {
					server.Cut(memoryredis.Data)
				}
			})
			err := client.DoCache(t.Context(), client.B().Get().Key(Prefix+"k").Cache(), time.Hour).NonRedisError()
			if (err != nil) != disabled {
				t.Errorf("%v after %d attempts", err, attempts.Load())
			}
		})
	}
}
