package dropin_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"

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
// Only every third job reads that key, as if the others read keys of the other primaries.
func TestRueidisWorkerHitsInACluster(t *testing.T) {
	t.Parallel()
	const key = Prefix + "{3560}" // in slot 0
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	options := nearcache.Options{Prefixes: []string{Prefix}, MaxStaleness: Endless, RemoteTimeout: time.Minute}
	options.Redis.InitAddress = cluster.Addresses()
	var fences fenceCounter
	options.MeterProvider = fenceProvider{fences: &fences}
	node, client := Wrapped(t, options)
	Check(t, client.Do(t.Context(), client.B().Set().Key(key).Value("v").Build()).Error())
	Fence(t, node)
	warmGet(t, client, key, "v")
	owner := client.(*rueidisclient.Client).Replies().Server() // of slot 0
	misses := 0
	for job := range 60 {
		began, before := localcache.Now(), fences.count.Load()
		Check(t, client.Do(t.Context(), client.B().Lpop().Key("jobs").Build()).NonRedisError())
		testutil.Eventually(t, "a fence", func() bool { return fences.count.Load() > before && owner.Shard.AsOf() > began })
		if job%3 != 0 {
			continue
		}
		if _, hit := cachedGet(t, client, key); !hit {
			misses++
		}
	}
	if misses > 4 { // a heartbeat during the pop can end the wait early
		t.Errorf("%d of 20 reads asked Redis", misses)
	}
}

// A fenceCounter stands in for the histogram of fences, which leaves out heartbeats.
type fenceCounter struct {
	noop.Float64Histogram
	count atomic.Int64
}

func (c *fenceCounter) Enabled(context.Context) bool { return true }

func (c *fenceCounter) Record(context.Context, float64, ...metric.RecordOption) { c.count.Add(1) }

type fenceProvider struct {
	noop.MeterProvider
	fences *fenceCounter
}

func (p fenceProvider) Meter(string, ...metric.MeterOption) metric.Meter {
	return fenceMeter{fences: p.fences}
}

type fenceMeter struct {
	noop.Meter
	fences *fenceCounter
}

func (m fenceMeter) Float64Histogram(name string, _ ...metric.Float64HistogramOption) (metric.Float64Histogram, error) {
	if strings.Contains(name, "fence") {
		return m.fences, nil
	}
	return noop.Float64Histogram{}, nil
}
