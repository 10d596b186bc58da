package harness

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// BusNode is a client without Redis on a network of this process, with a cache of what a source holds.
type BusNode struct {
	Client *nearcache.Client
	Cache  *nearcache.Cache[string]
	Loads  atomic.Int64
}

// NewBusNode opens a node whose loader asks source.
func NewBusNode(t *testing.T, network *broadcast.Network, policy nearcache.DisconnectPolicy, source func(key string) (string, error)) *BusNode {
	t.Helper()
	return NewBusNodeOver(t, network.Transport(), policy, source)
}

// NewBusNodeOver is NewBusNode on a given transport.
func NewBusNodeOver(t *testing.T, transport broadcast.Transport, policy nearcache.DisconnectPolicy, source func(key string) (string, error)) *BusNode {
	t.Helper()
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	n := new(BusNode)
	options := nearcache.Options{Bus: bus, OnDisconnect: policy}
	if policy == nearcache.ServeStale {
		options.StaleLimit = time.Hour
	}
	n.Client, err = nearcache.Open(t.Context(), options)
	Check(t, err)
	t.Cleanup(func() { Check(t, n.Client.Close(context.Background())) })
	n.Cache, err = nearcache.New(n.Client, nearcache.Config[string]{
		Name:   "things",
		Prefix: "thing:",
		Load: func(_ context.Context, key string) (string, error) {
			n.Loads.Add(1)
			return source(key)
		},
	})
	Check(t, err)
	Acquaint(t)
	return n
}

// Acquaint waits in virtual time until the nodes of a bus have heard each other's heartbeats. A node that first hears of another one
// in the middle of its messages empties L1. In real time Acquaint does nothing, so a test with several nodes on a bus needs [Virtual].
func Acquaint(t *testing.T) {
	if isVirtual(t) {
		time.Sleep(time.Minute)
	}
}

// Reads fails the test unless a read returns the value.
func (n *BusNode) Reads(t *testing.T, key, want string) {
	t.Helper()
	if got, err := n.Cache.Get(t.Context(), key); err != nil || got != want {
		t.Errorf("Get: %q, %v; want %q", got, err, want)
	}
}
