package rabbitmq

import (
	"context"
	"crypto/rand"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
)

// streams implements [broadcast.Transport] with one RabbitMQ stream for each topic. Every node reads the stream from
// its own offset. Messages reach the stream through an exchange of the same name, so that permissions and tools deal
// with one kind of name.
type streams struct {
	*client
	options   StreamsOptions
	publisher *publisher
	consumer  connector
}

// NewStreams returns a transport on streams, RabbitMQ's replicated logs. It delivers at least once and in order, from
// the moment of Subscribe. After a disconnect, a node continues from its last position. The node gets
// [broadcast.Resumed] when it has caught up, or [broadcast.Trimmed] if the broker has deleted unread messages. A
// restarted node gets only new messages.
//
// Each message is stored once for all nodes, and survives the loss of one broker in a cluster. This transport has no
// fence.
//
// The transport connects on first use, so NewStreams succeeds while the broker is unavailable. It exchanges no messages
// with [NewFanout].
//
// The broker's user needs configure, write and read permission on "nearcache\.bus\..*", for the default prefix.
func NewStreams(options StreamsOptions) (broadcast.Transport, error) {
	options, err := options.validate()
	if err != nil {
		return nil, err
	}
	t := &streams{client: newClient(options.Options), options: options}
	t.publisher = newPublisher(t.client, t, rand.Text())
	t.consumer = connector{client: t.client, purpose: "consumes"}
	return t, nil
}

// Capabilities implements [broadcast.Transport].
func (t *streams) Capabilities() broadcast.Capabilities {
	return broadcast.Capabilities{
		System: "rabbitmq", Address: t.options.address(), Ordered: true, Replay: true, Signals: true, Echo: true, MaxFrame: maxFrame,
	}
}

// exchange returns the name of a topic's exchange, which is also the name of its stream.
func (t *streams) exchange(topic string) string {
	return t.options.Prefix + streamName + encode(topic, maxEncoded)
}

// declare creates a topic's exchange, its stream and the binding between them, unless they exist.
func (t *streams) declare(conn *connection, topic string) error {
	name := t.exchange(topic)
	err := conn.do(func(channel *amqp.Channel) error {
		return channel.ExchangeDeclare(name, amqp.ExchangeFanout, true, false, false, false, nil)
	})
	if err != nil {
		return err
	}
	err = conn.do(func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(name, true, false, false, false, t.options.streamArguments())
		return err
	})
	// PreconditionFailed means that the stream exists with other limits, which is acceptable.
	if err != nil && !hasCode(err, amqp.PreconditionFailed) {
		return err
	}
	return conn.do(func(channel *amqp.Channel) error { return channel.QueueBind(name, "", name, false, nil) })
}

// unrouted fails the Send of a message that the broker could not route, because the stream or its binding was deleted.
// The next Send declares them again.
func (t *streams) unrouted(string, uint64) error { return errNoStream }

// Send implements [broadcast.Transport].
func (t *streams) Send(ctx context.Context, frame broadcast.Frame) error {
	_, err := t.publisher.send(ctx, frame)
	return err
}

// Fence implements [broadcast.Fencer] only to return an error that names the remedy. AMQP cannot query a stream's last
// offset, and a marker message in the stream would reach every node.
func (t *streams) Fence(context.Context, string) error {
	return fmt.Errorf("rabbitmq: only NewFanout has a fence, not NewStreams: %w", broadcast.ErrNoFence)
}

// FrameLimit implements [broadcast.Limiter].
func (t *streams) FrameLimit(string) int { return t.publisher.limit.Bytes() }

// Listen implements [broadcast.Transport]. It starts to consume at the end of the stream, publishes a marker message,
// and returns when the marker arrives. The marker gives the listener an offset to resume from after a reconnect, even
// if the topic is idle.
func (t *streams) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	l := &streamListener{State: listen.New(t.ctx, receiver), transport: t, topic: topic}
	t.running.Go(l.run) // if the transport is closed, nothing starts and Await returns ErrClosed
	if err := l.Await(ctx, nil); err != nil {
		return nil, err
	}
	return l, nil
}
