package rabbitmq_test

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A method is the class ID and the method ID of an AMQP request.
type method string

const (
	queueDeclare method = "\x00\x32\x00\x0a"
	queueBind    method = "\x00\x32\x00\x14"
	queueUnbind  method = "\x00\x32\x00\x32"
)

func (m method) begins(frame []byte) bool {
	const methodFrame, headerSize = 1, 7
	return len(frame) > headerSize && frame[0] == methodFrame && bytes.HasPrefix(frame[headerSize:], []byte(m))
}

// A requestGate delays one request of a node, and lets all other traffic pass.
type requestGate struct {
	next atomic.Pointer[method] // the request to delay, or nil
	held chan func()            // receives the function that sends the delayed request
}

type gatedConn struct {
	net.Conn
	gate *requestGate
}

func (c gatedConn) Write(data []byte) (int, error) {
	next := c.gate.next.Load()
	if next == nil || !next.begins(data) {
		return c.Conn.Write(data)
	}
	c.gate.next.Store(nil)
	request := bytes.Clone(data)
	c.gate.held <- func() { _, _ = c.Conn.Write(request) }
	return len(data), nil
}

func (f fleet) gatedListener() (member, *requestGate) {
	f.t.Helper()
	gate := &requestGate{held: make(chan func(), 1)}
	var options rabbitmq.FanoutOptions
	options.Config.Dial = func(network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return gatedConn{conn, gate}, err
	}
	m := f.listener(options)
	testutil.Check(f.t, m.Fence(f.t.Context(), fleetTopic)) // the session has finished its set-up
	return m, gate
}

func awaitValue[T any](t *testing.T, values <-chan T, what string) (value T) {
	t.Helper()
	select {
	case value = <-values:
	case <-time.After(testutil.Patience):
		t.Fatalf("timed out waiting for %s", what)
	}
	return value
}

// A node that took no deliveries during these requests would miss its own messages, and report a false loss.
func TestDeliveriesDoNotWaitForBindings(t *testing.T) {
	joinAndLeave := func(t *testing.T, m member) error {
		other, err := m.Listen(t.Context(), "other", newCounter())
		if err != nil {
			return err
		}
		return other.Close(t.Context())
	}
	awaitEcho := func(_ *testing.T, m member) error {
		rabbitmq.NoteSent(m.Fencer, fleetTopic)
		return nil
	}
	for name, test := range map[string]struct {
		request method
		cause   func(*testing.T, member) error
	}{
		"join":  {queueBind, joinAndLeave},
		"leave": {queueUnbind, joinAndLeave},
		"check": {queueDeclare, awaitEcho},
	} {
		t.Run(name, func(t *testing.T) {
			m, gate := newFleet(t, broker()).gatedListener()
			gate.next.Store(&test.request)
			caused := make(chan error, 1)
			go func() { caused <- test.cause(t, m) }()
			release := awaitValue(t, gate.held, "the request")

			for range 130 { // more than the prefetch limit
				testutil.Check(t, m.send(t.Context(), "frame"))
				awaitValue(t, m.frames, "a frame during the request")
			}
			release()
			testutil.Check(t, <-caused)
			testutil.Check(t, m.Fence(t.Context(), fleetTopic))
			if len(m.gaps) > 0 {
				t.Errorf("got the gap %v, although nothing was lost", <-m.gaps)
			}
		})
	}
}

func TestConnectionLostDuringAJoin(t *testing.T) {
	m, gate := newFleet(t, broker()).gatedListener()
	gate.next.Store(new(queueBind))
	joined := make(chan error, 1)
	go func() {
		_, err := m.Listen(t.Context(), "other", newCounter())
		joined <- err
	}()
	awaitValue(t, gate.held, "the request")
	m.proxy.Break()

	testutil.Check(t, awaitValue(t, joined, "the join"))
	for _, want := range []broadcast.Gap{{Reason: broadcast.Reconnect, Open: true}, {Reason: broadcast.Resumed}} {
		if gap := awaitValue(t, m.gaps, "a gap"); gap != want {
			t.Errorf("got the gap %v, want %v", gap, want)
		}
	}
}

func TestDeletedBindingIsFoundWhileTopicsChange(t *testing.T) {
	f := newFleet(t, broker())
	m := f.listener(rabbitmq.FanoutOptions{})
	f.listener(rabbitmq.FanoutOptions{}) // without another queue, the broker would return the message as unroutable
	administer(t, func(channel *amqp.Channel) error {
		return channel.QueueUnbind(rabbitmq.QueueOf(m.Fencer), "", rabbitmq.ExchangeOf(m.Fencer, fleetTopic), nil)
	})
	testutil.Check(t, m.send(t.Context(), "lost"))

	for deadline := time.Now().Add(testutil.Patience); len(m.gaps) == 0; {
		if time.Now().After(deadline) {
			t.Fatal("the deleted binding was not found")
		}
		other, err := m.Listen(t.Context(), "other", newCounter())
		testutil.Check(t, err)
		testutil.Check(t, other.Close(t.Context()))
	}
	if gap := <-m.gaps; gap.Reason != broadcast.Trimmed {
		t.Errorf("got the gap %v, want Trimmed", gap)
	}
}
