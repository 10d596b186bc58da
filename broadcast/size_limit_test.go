package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
)

// narrow is a transport whose broker takes less than it says, until it has refused a frame.
type narrow struct {
	broadcast.Transport
	limit   int
	hold    chan struct{} // if set, nothing is sent before it is closed
	learned atomic.Int64
	refused atomic.Int64
}

func (n *narrow) Send(ctx context.Context, frame broadcast.Frame) error {
	if n.hold != nil {
		<-n.hold
	}
	if len(frame.Data) > n.limit {
		n.learned.Store(int64(n.limit))
		n.refused.Add(1)
		return fmt.Errorf("%w: the broker takes %d bytes", broadcast.ErrTooLarge, n.limit)
	}
	return n.Transport.Send(ctx, frame)
}

func (n *narrow) FrameLimit(string) int { return int(n.learned.Load()) }

// TestLimitOfTheBroker: a message that the broker does not take is refused, and nobody is told of a loss.
func TestLimitOfTheBroker(t *testing.T) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	transport := &narrow{Transport: network.Transport(), limit: 2000}
	publisher := newBus(t, broadcast.Options{Transport: transport})
	subscriber := newBus(t, broadcast.Options{Transport: network.Transport()})
	r := broadcasttest.NewRecorder(nil)
	subscribe(t, subscriber, r.Handler())
	publish(t, publisher, "before")
	large := broadcast.Message{Topic: "topic", Payload: make([]byte, 3000)}
	for range 3 {
		if err := publisher.Publish(t.Context(), large); !errors.Is(err, broadcast.ErrTooLarge) {
			t.Errorf("a message that the broker refuses gave %v, want ErrTooLarge", err)
		}
	}
	if got := transport.refused.Load(); got != 1 {
		t.Errorf("the broker was asked %d times, want once", got)
	}
	for i := range 100 { // packed, they are more than the limit
		if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: fmt.Append(make([]byte, 200), i)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := publisher.Flush(t.Context()); err != nil {
		t.Error(err)
	}
	largest := broadcast.Message{Topic: "topic", Payload: make([]byte, publisher.MaxPayload("topic"))}
	if err := publisher.Publish(t.Context(), largest); err != nil {
		t.Errorf("the largest payload: %v", err)
	}
	publish(t, publisher, "after")
	r.AwaitPayload(t, patience, "after")
	if len(r.Gaps()) > 0 || len(r.Messages()) != 103 {
		t.Errorf("%d messages and the gaps %v, want 103 and none", len(r.Messages()), r.Gaps())
	}
}

// TestPackedBeyondTheLimit: the first that the broker refuses is a frame with many messages, each of which fits by itself. None of them is lost, whether
// the transport learns the limit or not.
func TestPackedBeyondTheLimit(t *testing.T) {
	const messages = 100
	for _, learns := range []bool{true, false} {
		t.Run(fmt.Sprint("learned ", learns), func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			hold := make(chan struct{})
			var transport broadcast.Transport = &narrow{Transport: network.Transport(), limit: 2000, hold: hold}
			if !learns {
				transport = struct{ broadcast.Transport }{transport}
			}
			publisher := newBus(t, broadcast.Options{Transport: transport})
			subscriber := newBus(t, broadcast.Options{Transport: network.Transport()})
			r := broadcasttest.NewRecorder(nil)
			subscribe(t, subscriber, r.Handler())
			for i := range messages {
				if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: fmt.Append(make([]byte, 200), i)}); err != nil {
					t.Fatal(err)
				}
			}
			close(hold)
			if err := publisher.Flush(t.Context()); err != nil {
				t.Error(err)
			}
			publish(t, publisher, "after")
			r.AwaitPayload(t, patience, "after")
			if len(r.Gaps()) > 0 || len(r.Messages()) != messages+1 {
				t.Errorf("%d messages and the gaps %v, want %d and none", len(r.Messages()), r.Gaps(), messages+1)
			}
		})
	}
}

// TestEnqueuedBeyondTheLimit: nobody waits for the outcome of a message that turns out to be too large. Subscribers see that it is missing.
func TestEnqueuedBeyondTheLimit(t *testing.T) {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	publisher := newBus(t, broadcast.Options{Transport: &narrow{Transport: network.Transport(), limit: 2000}})
	subscriber := newBus(t, broadcast.Options{Transport: network.Transport()})
	r := broadcasttest.NewRecorder(nil)
	subscribe(t, subscriber, r.Handler())
	publish(t, publisher, "before")
	if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: make([]byte, 3000)}); err != nil {
		t.Fatal(err)
	}
	if err := publisher.Flush(t.Context()); !errors.Is(err, broadcast.ErrTooLarge) {
		t.Errorf("flush gave %v, want ErrTooLarge", err)
	}
	publish(t, publisher, "after")
	r.AwaitPayload(t, patience, "after")
	if gaps := r.Gaps(); len(gaps) != 1 || !gaps[0].Covers(publisher.Origin(), 2) {
		t.Errorf("the gaps are %v, want one for the second message", gaps)
	}
}
