package broadcast_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A flakyLink is a transport that can drop the frames for its node, and that resubscribes late.
type flakyLink struct {
	broadcast.Fencer
	backoff  time.Duration // from the broker's return to the closed gap
	dropping atomic.Bool
}

func newFlakyLink(network *broadcast.Network, backoff time.Duration) *flakyLink {
	return &flakyLink{Fencer: network.Transport().(broadcast.Fencer), backoff: backoff}
}

func (l *flakyLink) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	return l.Fencer.Listen(ctx, topic, flakyReceiver{receiver, l})
}

type flakyReceiver struct {
	broadcast.Receiver
	link *flakyLink
}

func (r flakyReceiver) Frame(data []byte) {
	if !r.link.dropping.Load() {
		r.Receiver.Frame(data)
	}
}

func (r flakyReceiver) Gap(gap broadcast.Gap) {
	if gap.Open {
		r.link.dropping.Store(true)
		r.Receiver.Gap(gap)
		return
	}
	time.AfterFunc(r.link.backoff, func() {
		r.link.dropping.Store(false)
		r.Receiver.Gap(gap)
	})
}

// reloading returns a handler that ignores messages, and calls reload for each gap with MustFlush.
func reloading(reload func(context.Context, broadcast.Gap)) broadcast.Handler {
	return broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { return nil },
		Gap: func(ctx context.Context, gap broadcast.Gap) {
			if gap.MustFlush() {
				reload(ctx, gap)
			}
		},
	}
}

// Each node publishes once a second. The broker is down for 3 s, and the nodes resubscribe within the next second. A
// reload takes 200 ms, and the database runs ten at once.
func TestRestartCostsEachNodeAFewReloads(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		const nodes = 50
		network, pool := broadcast.NewNetwork(broadcast.NetworkOptions{}), make(chan struct{}, 10)
		var reloads atomic.Int64
		var buses []*broadcast.Bus
		for i := range time.Duration(nodes) {
			bus := newBus(t, broadcast.Options{Transport: newFlakyLink(network, i*time.Second/nodes)})
			subscribe(t, bus, reloading(func(context.Context, broadcast.Gap) {
				reloads.Add(1)
				pool <- struct{}{}
				time.Sleep(200 * time.Millisecond)
				<-pool
			}))
			buses = append(buses, bus)
		}
		publishFor := func(seconds int) {
			for _, bus := range slices.Repeat(buses, seconds) {
				testutil.Check(t, bus.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}))
				time.Sleep(time.Second / nodes)
			}
		}
		publishFor(2)
		network.Disconnect()
		publishFor(3)
		network.Connect()
		publishFor(8)
		t.Logf("%d reloads on %d nodes", reloads.Load(), nodes)
		if got := reloads.Load(); got < nodes || got > 4*nodes {
			t.Error("want one to four reloads for each node")
		}
	})
}

// Five publishers lose a message each. The first hole starts a reload, and the other four share the next one.
func TestFenceWaitsForAMergedGap(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		link := newFlakyLink(network, 0)
		reloaded := make(chan broadcast.Gap)
		s := subscribe(t, newBus(t, broadcast.Options{Transport: link}), reloading(func(ctx context.Context, gap broadcast.Gap) {
			select {
			case reloaded <- gap:
			case <-ctx.Done():
			}
		}))
		for _, origin := range []string{"a", "b", "c", "d", "e"} {
			bus := newBus(t, broadcast.Options{Transport: network.Transport(), Origin: origin})
			link.dropping.Store(true)
			publish(t, bus, "lost")
			link.dropping.Store(false)
			testutil.Check(t, bus.Close(t.Context())) // its last heartbeat reveals the hole
			synctest.Wait()
		}
		var fenced atomic.Bool
		var fencing sync.WaitGroup
		fencing.Go(func() { fenced.Store(s.Fence(t.Context()) == nil) })
		t.Cleanup(fencing.Wait)
		for _, origin := range []string{"a", ""} {
			synctest.Wait()
			if fenced.Load() {
				t.Fatalf("Fence has returned before the reload for origin %q", origin)
			}
			if gap := <-reloaded; gap.Origin != origin {
				t.Fatalf("got %v, want origin %q", gap, origin)
			}
		}
		synctest.Wait()
		if !fenced.Load() {
			t.Error("Fence has not succeeded after the merged gap")
		}
	})
}

// One reload runs, and another waits. A login arrives behind them, and then another node's logout is lost.
func TestOlderLoginDoesNotUndoALostLogout(t *testing.T) {
	for name, reconnects := range map[string]bool{"first connection": false, "just after a reconnect": true} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				network := broadcast.NewNetwork(broadcast.NetworkOptions{})
				link := newFlakyLink(network, 0)
				var database, session atomic.Value
				database.Store("none")
				handler := reloading(func(context.Context, broadcast.Gap) {
					session.Store(database.Load())
					time.Sleep(time.Second)
				})
				handler.Message = func(_ context.Context, m broadcast.Message) error {
					session.Store(string(m.Payload))
					return nil
				}
				s := subscribe(t, newBus(t, broadcast.Options{Transport: link}), handler)
				if reconnects {
					network.Disconnect()
					network.Connect()
				}
				for _, state := range []string{"none", "none", "logged in", "logged out"} {
					time.Sleep(time.Millisecond)
					bus := newBus(t, broadcast.Options{Transport: network.Transport()})
					database.Store(state)
					link.dropping.Store(state != "logged in")
					publish(t, bus, state)
					link.dropping.Store(false)
					testutil.Check(t, bus.Close(t.Context())) // its last heartbeat reveals the hole
				}
				testutil.Check(t, s.Fence(t.Context()))
				if got := session.Load(); got != "logged out" {
					t.Errorf("after a fence, the session is %q", got)
				}
			})
		})
	}
}
