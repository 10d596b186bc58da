//go:build full

package natsbus_test

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/plaintest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestPlainMessages(t *testing.T) {
	b := startBroker(t, server.Options{JetStream: true})
	conn, err := nats.Connect(b.URL(), patient...)
	testutil.Check(t, err)
	defer conn.Close()
	for subject, h := range map[string]*harness{
		"nearcache.bus.topic.plain":  newHarness(b, natsbus.New),
		"nearcache.bus.stream.plain": newHarness(b, makeStored),
	} {
		t.Run(subject, func(t *testing.T) {
			plaintest.Run(t, h.Transport(t), func(payload string) { testutil.Check(t, conn.Publish(subject, []byte(payload))) })
		})
	}
}
