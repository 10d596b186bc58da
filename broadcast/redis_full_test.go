//go:build full

package broadcast_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// TestConformanceRedisShardedSingle: sharded Pub/Sub on a server that is no cluster.
func TestConformanceRedisShardedSingle(t *testing.T) {
	conform(t, broadcasttest.Config{
		Name: "redis-sharded-single",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			return namedHarness{newRedisHarness(t, redistest.Config{}, broadcast.NewRedisSharded)}
		},
	})
}

// This server loses its streams in a restart.
func TestConformanceRedisStreamsForgetting(t *testing.T) {
	conformStreams(t, "redis-streams-forgetting", redistest.Config{})
}

func TestConformanceRedisSharded(t *testing.T) {
	conform(t, broadcasttest.Config{
		Name: "redis-sharded",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			if h := takeoverHarness(t, broadcast.NewRedisSharded); h != nil {
				return h
			}
			return shardedHarness{startSharded(t)}
		},
	})
}

func TestConformanceRedisStreams(t *testing.T) {
	conformStreams(t, "redis-streams", redistest.Config{Persistent: true})
}
