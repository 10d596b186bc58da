package broadcast_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A busyNode enqueues messages faster than its broker accepts frames, so it is always sending.
type busyNode struct {
	*broadcast.Bus
	heartbeats atomic.Int64 // attempts
	failing    atomic.Bool
}

func newBusyNode(t *testing.T, network *broadcast.Network) *busyNode {
	n := new(busyNode)
	n.Bus = hookedBus(t, network, func(frame broadcast.Frame) error {
		time.Sleep(50 * time.Millisecond)
		if frame.Control {
			n.heartbeats.Add(1)
		}
		if n.failing.Load() {
			return errors.New("no connection")
		}
		return nil
	})
	return n
}

func (n *busyNode) sendFor(t *testing.T, period time.Duration) {
	const pause = 20 * time.Millisecond
	for range period / pause {
		testutil.Check(t, n.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}))
		time.Sleep(pause)
	}
}

func TestPresenceListsABusyNode(t *testing.T) {
	join := func(t *testing.T, bus *broadcast.Bus) {
		subscribe(t, bus, broadcasttest.NewRecorder(nil).Handler())
		time.Sleep(time.Millisecond)
	}
	for name, scenario := range map[string]func(*testing.T, *broadcast.Network, *busyNode, *broadcast.Bus){
		"the watcher is new": func(t *testing.T, _ *broadcast.Network, busy *busyNode, watcher *broadcast.Bus) {
			join(t, busy.Bus)
			busy.sendFor(t, 3*time.Second)
			join(t, watcher)
			busy.sendFor(t, 1200*time.Millisecond)
		},
		"the first heartbeat fails": func(t *testing.T, _ *broadcast.Network, busy *busyNode, watcher *broadcast.Bus) {
			join(t, watcher)
			time.Sleep(16 * time.Second) // the watcher's next heartbeat, which asks for an answer, is now far away
			busy.failing.Store(true)
			join(t, busy.Bus)
			busy.sendFor(t, 200*time.Millisecond)
			busy.failing.Store(false)
			busy.sendFor(t, 2*time.Second)
		},
		"the answer is lost": func(t *testing.T, network *broadcast.Network, busy *busyNode, watcher *broadcast.Bus) {
			join(t, busy.Bus)
			busy.sendFor(t, 200*time.Millisecond)
			join(t, watcher)
			network.SetFaults(broadcast.Faults{Loss: 1})
			busy.sendFor(t, 2*time.Second)
			network.SetFaults(broadcast.Faults{})
			busy.sendFor(t, 16*time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				network := broadcast.NewNetwork(broadcast.NetworkOptions{})
				watcher := hookedBus(t, network, nil)
				scenario(t, network, newBusyNode(t, network), watcher)
				if got := watcher.Presence("topic"); len(got) != 2 {
					t.Errorf("Presence is %v, want both nodes", got)
				}
			})
		})
	}
}

// Each heartbeat delays a busy node's messages by a round trip, or by a timeout during an outage.
func TestBusyNodeSendsFewHeartbeats(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		busy := newBusyNode(t, broadcast.NewNetwork(broadcast.NetworkOptions{}))
		busy.sendFor(t, time.Minute)
		if n := busy.heartbeats.Swap(0); n > 5 {
			t.Errorf("%d heartbeats in a minute, want at most 5, as on an idle topic", n)
		}
		busy.failing.Store(true)
		busy.sendFor(t, time.Minute)
		if n := busy.heartbeats.Load(); n > 1 {
			t.Errorf("%d heartbeats during an outage, want at most one that was already due", n)
		}
		busy.failing.Store(false)
		_ = busy.Flush(t.Context()) // takes the failure that Close would report
	})
}
