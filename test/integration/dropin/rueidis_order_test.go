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
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/dropin/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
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
			server.Freeze(memory.Links)
			defer server.Freeze(memory.None)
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

// A fill is held up after its reply has arrived. Meanwhile another read returns a later write.
func TestStalledFillDoesNotTurnAKeyBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const key = Prefix + "k"
		server := StartMemory(t)
		server.Do(t, "SET", key, "old")
		near, client := Wrapped(t, OptionsFor(server))
		old, err := client.Do(t.Context(), client.B().Get().Key(key).Build()).ToMessage()
		Check(t, err)
		replies := client.(*rueidisclient.Client).Replies()
		miss := replies.Begin([]string{"GET", key}, 1, key, time.Hour)
		miss.PTTL = -1
		arrived := replies.Stamp()
		time.Sleep(time.Millisecond)
		Fence(t, near)

		server.Freeze(memory.Links)
		defer server.Freeze(memory.None)
		server.Do(t, "SET", key, "new")
		Check(t, client.Do(t.Context(), client.B().Get().Key(key).Build()).Error())
		if _, held := replies.Deliver(miss, &dropin.Reply{Message: &old, Shard: miss.Server.Shard}, arrived); held == nil {
			t.Fatal("the reply was not stored")
		}
		replies.End(miss)
		if got, _ := cachedGet(t, client, key); got != "new" {
			t.Errorf("read %q after the new value", got)
		}
	})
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

// A reply that expires before its next read is a wasted fill, like one that is invalidated.
func TestRueidisRepliesThatExpireUnread(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const reads = 300
		server := StartMemory(t)
		_, client := Wrapped(t, OptionsFor(server))
		var fills atomic.Int64
		server.Observe(func(command []string) {
			if command[0] == "PTTL" {
				fills.Add(1)
			}
		})
		for range reads {
			Check(t, client.DoCache(t.Context(), client.B().Get().Key(Prefix+"k").Cache(), 5*time.Millisecond).NonRedisError())
			time.Sleep(10 * time.Millisecond)
		}
		if fills.Load() > reads/20 {
			t.Errorf("%d of %d reads filled", fills.Load(), reads)
		}
	})
}

// Each request runs a script and then reads. Only the loss of most hits is logged, and only once.
func TestRueidisHitsAfterAScript(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		exempt                          []string
		reads, leastHits, mostHits, log int
	}{
		"one read":   {nil, 1, 0, 0, 1},
		"many reads": {nil, 10, 6, 8, 0},
		"exempt":     {[]string{"rate:"}, 1, 1, 1, 0},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			const requests = 300
			var logs Logs
			server := StartMemory(t)
			server.SetLatency(50 * time.Microsecond)
			options := OptionsFor(server)
			options.UnorderedPrefixes, options.Logger = c.exempt, logs.Logger()
			for i := range c.reads {
				server.Do(t, "SET", fmt.Sprint(Prefix, i), "v")
			}
			_, client := Wrapped(t, options)
			for i := range c.reads {
				warmGet(t, client, fmt.Sprint(Prefix, i), "v")
			}
			hits := 0
			for range requests {
				Check(t, client.Do(t.Context(), client.B().Evalsha().Sha1("0").Numkeys(1).Key("rate:1").Build()).NonRedisError())
				for i := range c.reads {
					if _, hit := cachedGet(t, client, fmt.Sprint(Prefix, i)); hit {
						hits++
					}
				}
			}
			if hits < c.leastHits*requests || hits > c.mostHits*requests {
				t.Errorf("%d of %d reads were hits", hits, c.reads*requests)
			}
			if c.log > 0 && !strings.Contains(logs.String(), "commands=[EVALSHA] prefixes=[rate:]") {
				t.Errorf("the log does not name the cause: %s", logs.String())
			}
			if n := strings.Count(logs.String(), "Options.UnorderedPrefixes"); n != c.log {
				t.Errorf("the remedy was logged %d times", n)
			}
		})
	}
}

func TestRueidisExemptChannels(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	options.UnorderedPrefixes, options.MaxStaleness = []string{"chat:"}, 10*time.Minute
	server.Do(t, "SET", Prefix+"k", "v")
	_, client := Wrapped(t, options)
	subscriber, release := client.Dedicate()
	defer release()
	hit := make(chan bool, 1)
	subscriber.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: func(rueidis.PubSubMessage) {
		hit <- client.DoCache(t.Context(), client.B().Get().Key(Prefix+"k").Cache(), time.Hour).IsCacheHit()
	}})
	Check(t, subscriber.Do(t.Context(), client.B().Subscribe().Channel("chat:1").Build()).Error())
	warmGet(t, client, Prefix+"k", "v")
	if server.Do(t, "PUBLISH", "chat:1", "hello"); !<-hit {
		t.Error("a message has cost a hit")
	}
}

func TestUnorderedPrefixesMustBeLiteral(t *testing.T) {
	t.Parallel()
	for i, prefix := range []string{"", "*", "rate:*:ip", nearcache.AllKeys} {
		RunVirtual(t, fmt.Sprint(i), func(t *testing.T) {
			options := OptionsFor(StartMemory(t))
			options.UnorderedPrefixes = []string{"rate:", prefix}
			if _, err := nearcache.NewRueidisWithOptions(options); err == nil || !strings.Contains(err.Error(), "Options.UnorderedPrefixes") {
				t.Errorf("%q: %v", prefix, err)
			}
		})
	}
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
					server.Cut(memory.Data)
				}
			})
			err := client.DoCache(t.Context(), client.B().Get().Key(Prefix+"k").Cache(), time.Hour).NonRedisError()
			if (err != nil) != disabled {
				t.Errorf("%v after %d attempts", err, attempts.Load())
			}
		})
	}
}
