package rabbitmq_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/recoverytest"
)

func TestFaultRecovery(t *testing.T) {
	// After a reconnect, a node declares its streams one after the other, in several round trips each.
	settle := map[string]time.Duration{"streams": 30 * time.Second}
	for name, make_ := range map[string]func(rabbitmq.Options) (broadcast.Transport, error){
		"fanout": makeFanout, "streams": makeStreams,
	} {
		t.Run(name, func(t *testing.T) {
			recoverytest.Run(t, recoverytest.Config{Settle: settle[name], Start: func(t *testing.T) (broadcasttest.Harness, recoverytest.Link) {
				h := newHarness(make_)
				node := h.Transport(t)
				return h, recoverytest.DistantLink(t, node, h.proxy(node), broker().Addr())
			}})
		})
	}
}
