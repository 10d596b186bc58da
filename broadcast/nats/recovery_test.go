//go:build full

package natsbus_test

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/recoverytest"
)

func TestFaultRecovery(t *testing.T) {
	for name, make_ := range map[string]func(natsbus.Options) (broadcast.Transport, error){
		"core": natsbus.New, "jetstream": makeStored,
	} {
		t.Run(name, func(t *testing.T) {
			recoverytest.Run(t, recoverytest.Config{Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
				h := newHarness(startBroker(t, server.Options{JetStream: true}), make_)
				makeStream(t, h.broker)
				node := h.Transport(t)
				return h, recoverytest.DistantLink(t, node, h.proxy(node), h.Addr())
			}})
		})
	}
}
