package natsbus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/go-nearcache/nearcache/broadcast"
)

// core carries frames over core NATS, one subject a topic.
type core struct {
	*client
	prefix string
}

// New returns a transport on core NATS. It delivers at most once and in order. It has no replay, so a node that was
// disconnected gets a gap. A frame takes one round trip to publish, and about as long again to arrive. For a fence, use
// [NewJetStream].
//
// The transport connects on first use, so New succeeds while the servers are unavailable.
//
// A user with permissions needs publish and subscribe on "nearcache.bus.topic.>" (the prefix).
func New(options Options) (broadcast.Transport, error) {
	options, client, err := options.validate("Options")
	if err != nil {
		return nil, err
	}
	client.NoEcho = true // the bus gives its own messages to its own subscriptions
	return &core{client: newClient(client), prefix: options.Prefix + topicName}, nil
}

// Capabilities implements [broadcast.Transport].
func (t *core) Capabilities() broadcast.Capabilities {
	// No signals: the servers of a cluster lose what is on its way between them without a word. Sequence numbers find that.
	return broadcast.Capabilities{System: "nats", Address: t.address, Ordered: true}
}

// Send implements [broadcast.Transport].
func (t *core) Send(ctx context.Context, frame broadcast.Frame) error {
	link, err := t.use(ctx)
	if err != nil {
		return err
	}
	subject := t.prefix + encode(frame.Topic)
	err = link.confirm(ctx, "Publish", subject, func() error { return link.conn.Publish(subject, frame.Data) })
	if errors.Is(err, nats.ErrMaxPayload) {
		return tooLarge(frame, "the server's max_payload", link.conn.MaxPayload())
	}
	return err
}

func tooLarge(frame broadcast.Frame, setting string, limit int64) error {
	return fmt.Errorf("natsbus: %w: %d bytes, and %s is %d", broadcast.ErrTooLarge, len(frame.Data), setting, limit)
}

// Listen implements [broadcast.Transport]. The topic is live when the server has taken the subscription. The other servers of a cluster learn
// of it a moment later, and the bus finds what they did not pass on until then.
func (t *core) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	return t.listen(ctx, t.prefix+encode(topic), receiver, subscribe)
}

// A refusal that names no subject comes within so long of the subscription, if it is of it.
const (
	refusalDelay = 200 * time.Millisecond // mostly
	refusalLimit = 10 * time.Second
)

// subscribe serves a listener.
func subscribe(l *listener, link *link) error {
	refused, began := make(chan error, 1), time.Now()
	defer l.client.refusals.watch(func(operation, subject string) bool {
		return operation != "Publish" && (subject == l.subject || subject == "" && time.Since(began) < refusalLimit)
	}, func(err error) {
		select {
		case refused <- err:
		default:
		}
	})()
	before := link.conn.LastError()
	if err := link.confirm(l.Ctx, "Subscription", l.subject, func() error {
		subscription, err := link.conn.Subscribe(l.subject, l.take)
		if err == nil {
			l.release = func() { _ = subscription.Unsubscribe() } // it fails if the connection is closed, and the subscription with it
		}
		return err
	}); err != nil {
		return err
	}
	if errors.Is(before, nats.ErrMaxSubscriptionsExceeded) {
		// The same error again looks as if there was none. It is also told to the client's handler, a moment later.
		select {
		case err := <-refused:
			return err
		case <-time.After(refusalDelay):
		case <-l.Ctx.Done():
			return broadcast.ErrClosed
		}
	}
	l.Flowing(broadcast.Reconnect)
	select {
	case <-link.ctx.Done():
		return errLost
	case <-l.Ctx.Done():
		return broadcast.ErrClosed
	case err := <-refused: // the permissions have changed, or messages were dropped
		return err
	}
}

// take hands over one frame. What comes while a gap is open is covered by it.
func (l *listener) take(m *nats.Msg) {
	if started, down := l.Status(); started && !down {
		l.Frame(m.Data)
	}
}
