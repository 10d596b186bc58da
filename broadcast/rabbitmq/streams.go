package rabbitmq

import (
	"context"
	"crypto/rand"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
)

// streams carries frames over one stream a topic, which every node reads from the position it holds. An exchange stands
// before the stream, so that permissions and tools see one kind of name.
type streams struct {
	*client
	options   StreamsOptions
	publisher *publisher
	consumer  connector
}

// NewStreams returns a transport on streams, RabbitMQ's replicated logs. It delivers at least once and in order, from
// the moment of Subscribe. After a disconnect, a node continues from its last position. It gets [broadcast.Resumed]
// when it has caught up, or [broadcast.Trimmed] if the broker has dropped unread frames. A restarted node gets only new
// messages.
//
// Each message is stored once for all nodes, and survives the loss of one broker in a cluster. There is no fence.
//
// The transport connects on first use, so NewStreams succeeds while the broker is unavailable. It exchanges no messages
// with [NewFanout].
//
// A user of the broker needs configure, write and read permission on "nearcache\.bus\..*" (the prefix).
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

// exchange is the name of a topic's stream too.
func (t *streams) exchange(topic string) string {
	return t.options.Prefix + streamName + encode(topic, maxEncoded)
}

// declare makes the exchange, the stream and the binding between them, where they are missing.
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
	if err != nil && !hasCode(err, amqp.PreconditionFailed) { // that means that it is there, with other limits
		return err
	}
	return conn.do(func(channel *amqp.Channel) error { return channel.QueueBind(name, "", name, false, nil) })
}

// unrouted frames are not stored: the stream or its binding is gone. Send fails, and makes them anew when it is called again.
func (t *streams) unrouted(string, uint64) error { return errNoStream }

// Send implements [broadcast.Transport].
func (t *streams) Send(ctx context.Context, frame broadcast.Frame) error {
	_, err := t.publisher.send(ctx, frame)
	return err
}

// Fence implements [broadcast.Fencer], to name the remedy. AMQP cannot ask for the end of a stream, and a mark would reach every node.
func (t *streams) Fence(context.Context, string) error {
	return fmt.Errorf("rabbitmq: only NewFanout has a fence, not NewStreams: %w", broadcast.ErrNoFence)
}

// FrameLimit implements [broadcast.Limiter].
func (t *streams) FrameLimit(string) int { return t.publisher.limit.Bytes() }

// Listen implements [broadcast.Transport]. It puts a mark into the stream, and the topic is live when the mark has come back.
// After a lost connection reading goes on from the position of the mark.
func (t *streams) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	l := &streamListener{State: listen.New(t.ctx, receiver), transport: t, topic: topic}
	t.running.Go(l.run) // if the transport is closed, Await says so
	if err := l.Await(ctx, nil); err != nil {
		return nil, err
	}
	return l, nil
}
