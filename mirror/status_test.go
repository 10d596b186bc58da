package mirror_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/mirror"
)

func (f *fixture) wantServing(want bool) {
	f.t.Helper()
	if h := f.client.Health(); h.Serving != want {
		f.t.Fatalf("%+v", h)
	}
}

func TestANodeServesOnlyOnceItsMirrorHasLoaded(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := &fixture{t: t, redis: StartMemory(t)}
		f.redis.Kill()
		options := OptionsFor(f.redis)
		options.StartWithoutRedis = true
		f.client = Open(t, options)
		StringCache(t, f.client, Always("loaded"))
		f.wantServing(true)
		f.Mirror = open(t, f.client, allowLoss)
		f.wantServing(false)

		f.redis.Server.Disable("SCAN")
		f.redis.Refuse(memory.None)
		time.Sleep(10 * time.Second)
		if h := f.client.Health(); !h.Ready || h.Serving || !strings.Contains(h.Reason, `mirror "copy" has not loaded`) {
			t.Fatalf("%+v", h)
		}
		f.redis.Server.Disable()
		time.Sleep(time.Second)
		if h := f.client.Health(); !h.Serving || h.Reason != "" {
			t.Fatalf("%+v", h)
		}

		f.redis.Kill() // the whole fleet would leave its load balancer
		time.Sleep(10 * time.Second)
		f.wantServing(true)
	})
}

func TestANodeServesWhileItsMirrorAnswersUnderStaleLimit(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "v"}, staleFor(time.Minute))
		f.redis.Kill()
		time.Sleep(30 * time.Second)
		f.want("k", "v")
		f.wantServing(true)
		time.Sleep(31 * time.Second)
		f.wantServing(false)
	})
}

// Such a cache writes the mirror's items.
func TestAnUnreadCacheLeavesServingToTheMirror(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "v"}, staleFor(time.Minute))
		StringCache(t, f.client, nil)
		f.redis.Kill()
		time.Sleep(30 * time.Second)
		f.wantServing(true)
		time.Sleep(31 * time.Second)
		f.wantServing(false)
	})
}

func TestStatsNameTheCauseOfFailedReads(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(*fixture)
		options []nearcache.ReadOption
		cause   string
	}{
		"a refused read": {func(f *fixture) { f.redis.Server.Disable("GET", "MGET"); f.set("k", "v"); time.Sleep(bound) }, nil, "MGET"},
		"a lease":        {func(f *fixture) { f.set("k", l2.NewLease(""), "PX", "5000"); time.Sleep(2 * bound) }, nil, "lease"},
		"a refused scan": {func(f *fixture) { f.stallScan(); time.Sleep(bound) }, nil, "SCAN"},
		"slow pushes":    {func(f *fixture) { f.redis.DelayLinks(timeout * 3 / 5) }, []nearcache.ReadOption{nearcache.Fresh()}, "heartbeat"},
		"a slow fence": {func(f *fixture) {
			options := OptionsFor(f.redis)
			options.MaxStaleness = 8 * bound
			f.client = Open(f.t, options)
			f.Mirror = open(f.t, f.client)
			f.redis.DelayLinks(timeout * 3 / 5)
		}, []nearcache.ReadOption{nearcache.Fresh()}, "deadline"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := start(t, nil)
			c.fault(f)
			if n, err := f.Len(t.Context(), c.options...); err == nil {
				t.Fatalf("Len is %d", n)
			}
			if err := f.Stats().Err; err == nil || !strings.Contains(strings.ToLower(err.Error()), strings.ToLower(c.cause)) {
				t.Errorf("Stats().Err is %v", err)
			}
			f.redis.Server.Disable()
			f.redis.DelayLinks(0)
			time.Sleep(10 * time.Second)
			if s, h := f.Stats(), f.client.Health(); s.Err != nil || h.Reason != "" {
				t.Errorf("afterwards: %+v, %q", s, h.Reason)
			}
		})
	}
}

func TestAScanDoesNotReportTheOutageBeforeIt(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		decoding := NewCheckpoint(t)
		defer decoding.Release()
		f := start(t, items{"k": "old"}, func(c *config) { c.Codec = HookedCodec(decoding, nil) })
		f.refuseLinks()
		f.set("k", "new")
		time.Sleep(2 * bound)
		decoding.Arm()
		f.redis.Refuse(memory.None)
		<-decoding.Reached
		_, err := f.Len(t.Context())
		Mentions(t, err, "being scanned")
		Mentions(t, f.Stats().Err, "being scanned")
	})
}

func TestAnEvictionPolicyThatCanLoseAKeyIsReported(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"allkeys-random", "volatile-lru"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory 100mb", "maxmemory-policy " + policy}})
			server.Do(t, "SET", Prefix+"lasting:k", "v")
			server.Do(t, "SET", Prefix+"brief:k", "v", "EX", "3600")
			var log Logs
			options := OptionsFor(server)
			options.Logger = log.Logger()
			client := Open(t, options)
			named := func(name string) *mirror.Mirror[string] {
				return open(t, client, func(c *config) { c.Name, c.Prefix = name, Prefix+name+":" }, allowLoss)
			}
			reported := func(name string) func() bool {
				return func() bool {
					h := client.Health()
					return h.Ready && h.Serving && strings.Contains(h.Reason, `evict keys of the mirror "`+name) && strings.Contains(h.Reason, policy) &&
						strings.Contains(log.String(), "mirror="+name+" policy="+policy)
				}
			}
			brief := named("brief")
			Eventually(t, "a key with a TTL is reported", reported("brief"))
			Check(t, brief.Close(t.Context()))
			if named("lasting"); policy == "allkeys-random" {
				Eventually(t, "a key without a TTL is reported", reported("lasting"))
			} else if reason := client.Health().Reason; strings.Contains(reason, "evict") {
				t.Error(reason)
			}
		})
	}
}

func TestTheErrorForAHashPointsToTheDropInClients(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	f := &fixture{t: t, client: Open(t, OptionsFor(server))}
	f.Mirror = open(t, f.client)
	server.Do(t, "ACL", "SETUSER", "default", "-scan")
	server.Do(t, "FLUSHALL")
	server.Do(t, "HSET", Prefix+"hash", "f", "v")
	Eventually(t, "the scan has failed", func() bool { return f.Stats().Err != nil })
	Eventually(t, "Redis answers", func() bool {
		err := f.wantError("hash", nil, nearcache.Fresh())
		_, wrong := errors.AsType[*nearcache.WrongTypeError](err)
		return wrong && strings.Contains(err.Error(), "drop-in client")
	})
}

// A heartbeat can advance the watermark past the clock reading of Stats.
func TestAgeIsNotNegative(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, nil)
		extension.NodeOf(f.client).Servers.All()[0].Shard.Confirm(localcache.Now().Add(time.Millisecond))
		if age := f.Stats().Age; age != 0 {
			t.Errorf("the age is %v, want 0", age)
		}
	})
}
