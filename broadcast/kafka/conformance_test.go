//go:build full

package kafka_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestConformance(t *testing.T) {
	broadcasttest.Run(t, broadcasttest.Config{
		Nodes: testutil.FleetSize(), ReconnectWithin: time.Minute,
		Name: "kafka",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			return conforming(newHarness(startCluster(t), nil))
		},
	})
}

// grouped gives each node a consumer group of its own.
func grouped(o *kafka.Options) { o.Group = fresh("node") }

func TestConformanceGroup(t *testing.T) {
	broadcasttest.Run(t, broadcasttest.Config{
		Nodes: testutil.FleetSize(), ReconnectWithin: time.Minute,
		Name: "kafka-group",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			return conforming(newHarness(startCluster(t), grouped))
		},
	})
}
