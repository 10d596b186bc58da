package connector

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func setKey(ctx context.Context, c rueidis.Client, key string) error {
	return c.Do(ctx, c.B().Set().Key(key).Value("v").Build()).Error()
}

// rueidis dials a shared connection with the context of the first command that needs it. The other commands wait for that dial.
func TestWriteOutlivesTheDialOfAnotherCaller(t *testing.T) {
	const latency = 10 * time.Millisecond // in each direction

	// The first caller leaves in this phase of the dial.
	for phase, timeout := range map[string]time.Duration{"identity check": latency, "HELLO": 3 * latency} {
		t.Run(phase, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				var writes atomic.Int32
				route.Observe(func(command []string) {
					if slices.Contains(command, "patient") {
						writes.Add(1)
					}
				})
				client := openLazy(t, route.Option().DialCtxFn, oneSharedConnection)
				testutil.Check(t, setKey(t.Context(), client, "first"))
				route.Cut(memory.All)
				time.Sleep(time.Second)
				route.SetLatency(latency)

				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				hasty := make(chan error, 1)
				go func() { hasty <- setKey(ctx, client, "hasty") }()
				time.Sleep(time.Millisecond)
				if err := setKey(t.Context(), client, "patient"); err != nil || writes.Load() != 1 {
					t.Errorf("the write without a deadline was sent %d times, and returned %v", writes.Load(), err)
				}
				if err := <-hasty; !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the write with a deadline returned %v", err)
				}
			})
		})
	}
}

func TestOnlyConcurrentCommandsDialFurtherSharedConnections(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		const connections = 4
		route.SetLatency(time.Millisecond)
		var dials atomic.Int32
		client := openLazy(t, routetest.SlowDial(route, 0, &dials), func(o *rueidis.ClientOption) { o.PipelineMultiplex = 2 })
		get := client.B().Get().Key("k").Build().Pin()
		pipeline := rueidis.Commands{get, get}
		for range 20 {
			client.Do(t.Context(), get)
			client.DoMulti(t.Context(), pipeline...)
		}
		if n := dials.Load(); n != 1 {
			t.Errorf("sequential commands dialed %d connections, want 1", n)
		}
		if pipeline[0].Slot() != get.Slot() {
			t.Error("DoMulti changed the caller's slice")
		}

		var calls sync.WaitGroup
		for range 200 {
			calls.Go(func() { client.Do(t.Context(), get) })
		}
		calls.Wait()
		if n := dials.Load(); n != connections {
			t.Errorf("concurrent commands dialed %d connections, want %d", n, connections)
		}
	})
}
