//go:build full

package natsbus_test

import (
	"path"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestConformanceCore(t *testing.T) {
	broadcasttest.Run(t, broadcasttest.Config{
		Nodes: testutil.FleetSize(), ReconnectWithin: time.Minute,
		Name: "nats",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			if path.Base(t.Name()) == "PlannedFailover" {
				return startPair(t)
			}
			if path.Base(t.Name()) == "OneOfThreeStops" {
				return startTrio(t, false)
			}
			return conforming(t, server.Options{}, natsbus.New)
		},
	})
}

func TestConformanceJetStream(t *testing.T) {
	broadcasttest.Run(t, broadcasttest.Config{
		Nodes: testutil.FleetSize(), ReconnectWithin: time.Minute,
		Name: "nats-jetstream",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			if path.Base(t.Name()) == "OneOfThreeStops" {
				return startTrio(t, true)
			}
			h := conforming(t, server.Options{JetStream: true}, makeStored)
			makeStream(t, h.broker)
			return storedHarness{h}
		},
	})
}
