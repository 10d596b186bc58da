package gossip_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/recoverytest"
)

func TestFaultRecovery(t *testing.T) {
	recoverytest.Run(t, recoverytest.Config{VirtualTime: true, Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
		h := inMemory(nil)
		node := h.Transport(t)
		return h, recoverytest.Link{
			Transport: node,
			Cut:       func() func() { return h.Isolate(t, node) },
			Stall:     func() func() { return h.BlackHole(t, node) },
		}
	}})
}
