package conn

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
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// rueidis dials a shared connection with the context of the first command that needs it. The other commands wait for that dial.
func TestWriteOutlivesTheDialOfAnotherCaller(t *testing.T) {
	const latency = 10 * time.Millisecond // in each direction

	// The first caller leaves in this phase of the dial.
	for phase, timeout := range map[string]time.Duration{"identity check": latency, "HELLO": 3 * latency} {
		t.Run(phase, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has goroutines that sleep after Close
				server := memory.New()
				t.Cleanup(server.Close)
				route := server.NewRoute()
				var writes atomic.Int32
				route.Observe(func(command []string) {
					if slices.Contains(command, "patient") {
						writes.Add(1)
					}
				})
				client := newGuard(t, "memory", func(o *Options) {
					o.Redis.DialCtxFn, o.Redis.PipelineMultiplex = route.Option().DialCtxFn, -1
				}).Client()
				testutil.Check(t, set(t.Context(), client, "first"))
				route.Cut(memory.All)
				time.Sleep(time.Second)
				route.SetLatency(latency)

				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				hasty := make(chan error, 1)
				go func() { hasty <- set(ctx, client, "hasty") }()
				time.Sleep(time.Millisecond)
				if err := set(t.Context(), client, "patient"); err != nil || writes.Load() != 1 {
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
	virtual(t, func(t *testing.T, route *memory.Route) {
		const connections = 4
		route.SetLatency(time.Millisecond)
		var dials atomic.Int32
		g := newGuard(t, "memory", func(o *Options) {
			o.Redis.DialCtxFn, o.Redis.PipelineMultiplex = slowDial(route, 0, &dials), 2
		})
		g.Live() // otherwise each command follows a role check, which has no key
		client := g.Client()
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
