//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// onEach runs a test on core NATS and on JetStream.
func onEach(t *testing.T, test func(*testing.T, *broker, func(natsbus.Options) (broadcast.Transport, error))) {
	t.Helper()
	t.Run("core", func(t *testing.T) { test(t, startBroker(t, server.Options{}), natsbus.New) })
	t.Run("jetstream", func(t *testing.T) { test(t, startBroker(t, server.Options{JetStream: true}), makeStored) })
}

// TestFaultSlowConsumer: the server closes the connection of a node that does not take what is sent to it. JetStream waits for a slow node instead.
func TestFaultSlowConsumer(t *testing.T) {
	outcome := broadcasttest.RunFault(t, broadcasttest.Config{
		Name: "nats",
		Start: func(t testing.TB) broadcasttest.Harness {
			return newHarness(startBroker(t, server.Options{MaxPending: 2 << 20}), natsbus.New)
		},
	}, "slow-consumer", func(f broadcasttest.Fault) {
		h := f.Harness.(*harness)
		defer h.BlackHole(f, f.Subscribers[0])()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		// A stranger's message: no bus takes it for a loss.
		for large := make([]byte, 1<<19); h.live.NumSlowConsumers() == 0; {
			if err := f.Publishers[0].Send(ctx, broadcast.Frame{Topic: f.Topic, Data: large}); err != nil && ctx.Err() != nil {
				f.Fatalf("no consumer is slow: %v", err)
			}
		}
	})
	if outcome.Reported == 0 {
		t.Error("the server dropped what a slow consumer did not take, and nothing was reported lost")
	}
}

// TestMaxPayloadLowered: a connection that was made before does not know the limit. One refusal teaches it.
func TestMaxPayloadLowered(t *testing.T) {
	onEach(t, func(t *testing.T, b *broker, make_ func(natsbus.Options) (broadcast.Transport, error)) {
		transport, err := make_(natsbus.Options{URLs: []string{b.URL()}})
		bus := newBus(t, transport, err)
		publish := func(bytes int) error {
			return bus.Publish(t.Context(), broadcast.Message{Topic: "sizes", Payload: make([]byte, bytes)})
		}
		if err := publish(200_000); err != nil {
			t.Fatal(err)
		}
		b.reload(t, func(o *server.Options) { o.MaxPayload = 100_000 })
		for range 2 {
			if err := publish(200_000); !errors.Is(err, broadcast.ErrTooLarge) {
				t.Errorf("a message over max_payload gave %v, want ErrTooLarge", err)
			}
		}
		if fits := bus.MaxPayload("sizes"); fits >= 100_000 {
			t.Errorf("%d bytes are said to fit a max_payload of 100000", fits)
		}
		if err := publish(50_000); err != nil {
			t.Errorf("a message that fits gave %v", err)
		}
	})
}

// TestMaxSubscriptions: who subscribes to a topic for which the server takes no subscription is told so, each time, until there is room.
func TestMaxSubscriptions(t *testing.T) {
	for name, test := range map[string]struct {
		options server.Options
		make    func(natsbus.Options) (broadcast.Transport, error)
	}{
		"core":      {server.Options{MaxSubs: 1}, natsbus.New},
		"jetstream": {server.Options{MaxSubs: 2, JetStream: true}, makeStored}, // one is for answers
	} {
		t.Run(name, func(t *testing.T) {
			b := startBroker(t, test.options)
			join := func() *broadcast.Bus {
				transport, err := test.make(natsbus.Options{URLs: []string{b.URL()}})
				return newBus(t, transport, err)
			}
			publisher, subscriber := join(), join()
			first, err := subscriber.Subscribe(t.Context(), "first", broadcasttest.NewRecorder(nil).Handler())
			if err != nil {
				t.Fatal(err)
			}
			r := broadcasttest.NewRecorder(nil)
			for range 2 {
				const limit = "maximum subscriptions exceeded"
				_ = testutil.ErrorAtDeadline(t, limit, func(ctx context.Context) error {
					if _, err := subscriber.Subscribe(ctx, "second", r.Handler()); err != nil {
						return err
					}
					// The client reported the refusal late. An open gap takes the place of the error.
					r.Await(t, testutil.Patience, "an open gap", func() bool {
						return slices.ContainsFunc(r.Gaps(), func(g broadcast.Gap) bool { return g.Open })
					})
					return errors.New(limit)
				})
			}
			if err := first.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			last := broadcasttest.NewRecorder(nil)
			s, err := subscriber.Subscribe(t.Context(), "second", last.Handler())
			if err != nil {
				t.Fatal(err)
			}
			last.Await(t, 30*time.Second, "the topic to be live", s.Live)
			if err := publisher.Publish(t.Context(), broadcast.Message{Topic: "second", Payload: []byte("hello")}); err != nil {
				t.Fatal(err)
			}
			last.AwaitPayload(t, 30*time.Second, "hello")
		})
	}
}
