//go:build full

package kafka_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
	"github.com/go-nearcache/nearcache/internal/testenv/recoverytest"
)

func TestFaultRecovery(t *testing.T) {
	for name, vary := range map[string]func(*kafka.Options){"plain": nil, "group": grouped} {
		t.Run(name, func(t *testing.T) {
			recoverytest.Run(t, recoverytest.Config{Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
				h := newHarness(startCluster(t), vary)
				node := h.Transport(t)
				return h, recoverytest.DistantLink(t, node, h.proxy(node), h.Addr())
			}})
		})
	}
}
