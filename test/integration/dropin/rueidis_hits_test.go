package dropin_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/localcache"
)

func TestRueidisPartialMGet(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const held = Prefix + "held"
		large := strings.Repeat("x", 64<<10)
		server := StartMemory(t)
		server.Do(t, "MSET", held, large, Prefix+"a", "a")
		_, client := Wrapped(t, OptionsFor(server))
		warmGet(t, client, held, large)
		expect := func(other string, fromL1 bool, want ...string) {
			t.Helper()
			result := client.DoCache(t.Context(), client.B().Mget().Key(other, held).Cache(), time.Hour)
			elements, err := result.ToArray()
			Check(t, err)
			if got := Texts(t, result); !slices.Equal(got, want) || result.IsCacheHit() || elements[1].IsCacheHit() != fromL1 {
				t.Errorf("read %.10q, the second from L1: %t", got, elements[1].IsCacheHit())
			}
		}
		expect(Prefix+"a", true, "a", large)
		server.DelayLinks(time.Millisecond)
		server.Do(t, "MSET", held, "new", Prefix+"b", "new")
		expect(Prefix+"b", false, "new", "new")
	})
}

// Every pop fences the primary whose key the worker reads, although the fences of the other primaries lead to no hit.
func TestRueidisWorkerHitsInACluster(t *testing.T) {
	t.Parallel()
	const key = Prefix + "{3560}" // in slot 0
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	options := nearcache.Options{Prefixes: []string{Prefix}, MaxStaleness: Endless, RemoteTimeout: time.Minute}
	options.Redis.InitAddress = cluster.Addresses()
	node, client := Wrapped(t, options)
	Check(t, client.Do(t.Context(), client.B().Set().Key(key).Value("v").Build()).Error())
	Fence(t, node)
	warmGet(t, client, key, "v")
	owner := client.(*rueidisclient.Client).Replies().Server() // of slot 0
	for job := range 30 {
		began := localcache.Now()
		Check(t, client.Do(t.Context(), client.B().Lpop().Key("jobs").Build()).NonRedisError())
		testutil.Eventually(t, "a fence", func() bool { return owner.Shard.AsOf() > began })
		if _, hit := cachedGet(t, client, key); !hit {
			t.Fatalf("job %d asked Redis", job)
		}
	}
}
