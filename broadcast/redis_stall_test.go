package broadcast_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Each topic has its own frame in flight, so many topics exceed rueidis's queue. All calls must return while Redis is
// still silent.
func TestPublishKeepsItsDeadlineOnASilentServer(t *testing.T) {
	t.Parallel()
	const ringScale, topics = 4, 64
	for _, name := range []string{"pubsub", "streams"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			option := server.ClientOption()
			option.PipelineMultiplex, option.RingScaleEachConn = -1, ringScale
			option.Dialer.Timeout, option.ConnWriteTimeout = patience, time.Hour
			transport, err := redisTransports[name](broadcast.RedisOptions{Client: option})
			testutil.Check(t, err)
			bus := newBus(t, broadcast.Options{Transport: transport})
			publish(t, bus, "before")

			testutil.Check(t, server.Pause())
			defer func() { testutil.Check(t, server.Resume()) }()
			var failed atomic.Int32
			for topic := range topics {
				go func() {
					ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
					defer cancel()
					if bus.Publish(ctx, broadcast.Message{Topic: strconv.Itoa(topic)}) != nil {
						failed.Add(1)
					}
				}()
			}
			testutil.Eventually(t, "all calls have failed", func() bool { return failed.Load() == topics })
		})
	}
}
