//go:build full

package broadcast_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/recoverytest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestFaultRecovery(t *testing.T) {
	for name, c := range map[string]struct {
		transport string
		cluster   bool
	}{
		"pubsub":          {"pubsub", false},
		"sharded":         {"sharded", true},
		"streams":         {"streams", false},
		"streams-cluster": {"streams", true},
	} {
		t.Run(name, func(t *testing.T) {
			recoverytest.Run(t, recoverytest.Config{Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
				var h *redisHarness
				if c.cluster {
					h = newRedisHarness(t, redistest.Config{Settings: clusterSettings}, redisTransports[c.transport])
					addAllSlots(t, h.server)
				} else {
					h = newRedisHarness(t, redistest.Config{}, redisTransports[c.transport])
				}
				node := h.Transport(t)
				return h, recoverytest.DistantLink(t, node, h.proxy(node), h.server.Addr())
			}})
		})
	}
}

func TestFaultRecoveryInMemory(t *testing.T) {
	recoverytest.Run(t, recoverytest.Config{VirtualTime: true, Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		return &memoryHarness{network: network}, recoverytest.Link{
			Transport: newFlakyLink(network, time.Second),
			Cut: func() func() {
				network.Disconnect()
				return network.Connect
			},
			Stall: func() func() {
				network.SetFaults(broadcast.Faults{Loss: 1})
				return func() { network.SetFaults(broadcast.Faults{}) }
			},
		}
	}})
}
