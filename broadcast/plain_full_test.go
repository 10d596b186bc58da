//go:build full

package broadcast_test

import (
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/plaintest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestPlainMessagesOnACluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for name, newTransport := range redisTransports {
		t.Run(name, func(t *testing.T) {
			transport, err := newTransport(broadcast.RedisOptions{Client: rueidis.ClientOption{InitAddress: cluster.Addresses()}})
			testutil.Check(t, err)
			plaintest.Run(t, transport, func(payload string) {
				command := plainCommand(name, payload)
				owner, err := cluster.Owner(t.Context(), tracking.Slot(command[1]))
				testutil.Check(t, err)
				owner.Do(t, command...)
			})
		})
	}
}
