package natsbus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/go-nearcache/nearcache/broadcast"
)

// core implements [broadcast.Transport] on core NATS, with one subject for each topic.
type core struct {
	*client
	prefix string
}

// New returns a transport on core NATS. It delivers at most once and in order. It has no replay, so a node that was
// disconnected gets a gap. A message takes one round trip to publish, and about as long again to arrive. Core NATS has
// no fence, and can lose messages between servers without a report: see the package comment. [NewJetStream] has a fence
// and replay.
//
// The transport connects on first use, so New succeeds while the servers are unavailable.
//
// If the server restricts subjects, the user needs to publish and subscribe on "nearcache.bus.topic.>", for the default
// prefix.
func New(options Options) (broadcast.Transport, error) {
	options, client, err := options.validate("Options")
	if err != nil {
		return nil, err
	}
	client.NoEcho = true // the bus itself delivers a node's messages to that node's subscriptions
	return &core{client: newClient(client), prefix: options.Prefix + topicName}, nil
}

// Capabilities implements [broadcast.Transport].
func (t *core) Capabilities() broadcast.Capabilities {
	// Capabilities.Signals stays false: it promises that every loss is reported, but a cluster can lose messages
	// between its servers unnoticed. The bus's sequence numbers detect that loss.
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

// Listen implements [broadcast.Transport]. It returns when the connected server has accepted the subscription. The
// other servers of a cluster learn of the subscription a moment later, and forward no messages until then. The bus's
// sequence numbers detect that loss.
func (t *core) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	return t.listen(ctx, t.prefix+encode(topic), receiver, subscribe)
}

// The server's error "maximum subscriptions exceeded" names no subject. So a listener assumes that the error is its own
// if the error arrives soon after it has subscribed.
const (
	refusalDelay = 200 * time.Millisecond // the usual time within which the error arrives
	refusalLimit = 10 * time.Second
)

// subscribe subscribes to the listener's subject on one connection. It blocks until the subscription fails or the
// listener is closed, and returns the cause.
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
			// Unsubscribe fails only if the connection is closed, which has ended the subscription too.
			l.release = func() { _ = subscription.Unsubscribe() }
		}
		return err
	}); err != nil {
		return err
	}
	if errors.Is(before, nats.ErrMaxSubscriptionsExceeded) {
		// LastError already held this error, so confirm cannot see a second occurrence. nats.go also passes the error
		// to the asynchronous error handler a moment later, so wait for that.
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
	case err := <-refused: // the permission was revoked, or nats.go dropped messages (slow consumer)
		return err
	}
}

// take delivers one message to the receiver. It drops messages that arrive before Listen has succeeded, or while an
// outage is reported (an open gap): the gap already says that messages are missing.
func (l *listener) take(m *nats.Msg) {
	if started, down := l.Status(); started && !down {
		l.Frame(m.Data)
	}
}
