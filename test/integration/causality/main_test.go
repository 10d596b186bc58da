// Package causality_test checks that a read sees the writes from before a message or a session's request. Package
// goredis has the same tests for its client.
package causality_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { Main(m) }

const ms = time.Millisecond

// A fleet is a writing and a reading node. Its messages arrive at once, so they overtake every invalidation.
type fleet struct {
	*testing.T
	server         *Memory
	route          *memory.Route // of the reader; a round trip takes 1 ms
	writer, reader *nearcache.Client
	source         *Source
	network        *broadcast.Network
	publisher      *broadcast.Bus
	hangs          atomic.Bool // see hangRedis
}

// newFleet starts a fleet. change may adjust the options of each node.
func newFleet(t *testing.T, change ...func(*fleet, *nearcache.Options)) *fleet {
	f := &fleet{T: t, server: StartMemory(t), source: NewSource(map[string]string{key: "old", otherKey: "other"})}
	f.network = broadcast.NewNetwork(broadcast.NetworkOptions{})
	f.publisher = newBus(t, f.network)
	f.route = f.server.Server.NewRoute()
	f.route.SetLatency(ms / 2)
	open := func(route *memory.Route) *nearcache.Client {
		options := OptionsFor(f.server)
		options.Redis = route.Option()
		for _, change := range change {
			change(f, &options)
		}
		return Open(t, options)
	}
	f.writer, f.reader = open(f.server.Route), open(f.route)
	return f
}

func newBus(t *testing.T, network *broadcast.Network) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return bus
}

const topic = "changes"

func (f *fleet) subscribe(handler broadcast.Handler) {
	_, err := newBus(f.T, f.network).Subscribe(f.Context(), topic, handler)
	Check(f, err)
}

// handle calls a function for each message.
func (f *fleet) handle(do func(context.Context, broadcast.Message)) {
	f.subscribe(broadcast.Handler{Message: func(ctx context.Context, m broadcast.Message) error {
		do(ctx, m)
		return nil
	}})
}

func (f *fleet) publish() {
	Check(f, f.publisher.Publish(f.Context(), broadcast.Message{Topic: topic}))
}

// stopRedis begins an outage for both nodes, which ends with the test.
func (f *fleet) stopRedis() {
	for _, route := range []*memory.Route{f.server.Route, f.route} {
		route.Refuse(memory.All)
		route.Cut(memory.All)
		f.Cleanup(func() { route.Refuse(memory.None) })
	}
	time.Sleep(3 * time.Second)
}

// settle lets all invalidations arrive, and reads until L1 holds the item.
func (f *fleet) settle(a access) {
	for range 4 {
		time.Sleep(time.Second)
		a.value(f.Context())
	}
}
