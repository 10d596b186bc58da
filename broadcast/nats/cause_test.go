//go:build full

package natsbus_test

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/broadcast"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/reloadtest"
)

func TestReloaderNamesTheErrorOfNATS(t *testing.T) {
	for name, newTransport := range map[string]func(natsbus.Options) (broadcast.Transport, error){
		"core": natsbus.New, "jetstream": makeStored,
	} {
		t.Run(name, func(t *testing.T) {
			const password = "first"
			h := conforming(t, server.Options{JetStream: true}, newTransport)
			node := reloadtest.Start(t, h.Transport(t))

			allow := h.ForbidReading(t, reloadtest.Topic)
			node.AwaitCause("permissions violation", password)
			allow()
			node.AwaitHealth()

			renew := h.Expire(t)
			node.AwaitCause("authorization violation", password)
			renew()
			node.AwaitHealth()
		})
	}
}
