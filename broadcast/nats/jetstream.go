package natsbus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// stored implements [broadcast.Transport] on one JetStream stream, with one subject for each topic.
type stored struct {
	*client
	options JetStreamOptions
	copies  atomic.Bool        // the stream copies other streams (a JetStream mirror, or sources)
	maxSize plumbing.SizeLimit // the stream's max_msg_size, cached after the stream has refused a message

	sessions sync.Map // subject → its current *session, which Fence looks up
}

// NewJetStream returns a transport on a JetStream stream. It delivers at least once and in order, from the moment of
// Subscribe. After a disconnect, a node continues from its last position. The node gets [broadcast.Resumed] when it has
// caught up, or [broadcast.Trimmed] if the stream has removed unread messages. A restarted node gets only new messages.
//
// The transport connects on first use, so NewJetStream succeeds while the servers are unavailable.
//
// A cluster should run NATS 2.12 or later. An older one may place a new consumer on a server that is down, so nodes
// start slowly until that server returns.
//
// The names below are those of the default prefix and stream. The stream must own the subjects
// "nearcache.bus.stream.>", or copy them from another stream as a mirror or through sources. The transport rejects a
// stream with no_ack, with a subject_transform of those subjects, or with work-queue retention.
//
// Avoid max_msgs_per_subject, which removes messages from the middle of the stream. The server does not say which
// subject a removed message had. So the removal is a gap on every topic after a disconnect, and on empty topics at a
// fence.
//
// If the server restricts subjects, the user needs to subscribe on "_INBOX.>", and to publish on:
//
//   - "nearcache.bus.stream.>"
//   - "$JS.API.STREAM.INFO.nearcache-bus"
//   - "$JS.API.CONSUMER.*.nearcache-bus.>"
//   - "$JS.FC.nearcache-bus.>"
//   - "$JS.API.STREAM.CREATE.nearcache-bus", unless the stream exists
//   - "$JS.API.STREAM.MSG.GET.nearcache-bus", for fences
func NewJetStream(options JetStreamOptions) (broadcast.Transport, error) {
	options, client, err := options.validate()
	if err != nil {
		return nil, err
	}
	t := &stored{client: newClient(client), options: options}
	if options.Domain != "" {
		t.apiPrefix = "$JS." + options.Domain + ".API."
	}
	return t, nil
}

// Capabilities implements [broadcast.Transport].
func (t *stored) Capabilities() broadcast.Capabilities {
	// Capabilities.Signals stays false: it promises that every loss is reported, but a stream can remove a message that
	// a connected node has not read. The bus's sequence numbers detect that loss.
	return broadcast.Capabilities{System: "nats", Address: t.address, Ordered: true, Replay: true, Echo: true}
}

func (t *stored) subject(topic string) string { return t.options.Prefix + streamName + encode(topic) }

// subjects returns the wildcard subject that covers all topics.
func (t *stored) subjects() string { return t.options.Prefix + streamName + ">" }

// drop asks the server to delete a consumer, and does not wait for the reply. If the request is lost, the server
// deletes the consumer after its inactive threshold.
func (t *stored) drop(conn *nats.Conn, consumer string) {
	_ = conn.PublishRequest(t.apiPrefix+"CONSUMER.DELETE."+t.options.Stream+"."+consumer, conn.NewInbox(), nil)
}

// ask calls requests with a timeout. It cancels the call early when no reply can come: the connection is lost, or the
// server denies a subscription or one of the call's subjects. own reports whether the call publishes on a subject, so
// that ask can ignore other callers' permission errors.
func (t *stored) ask(ctx context.Context, link *link, own func(subject string) bool, requests func(context.Context, jetstream.JetStream) error) error {
	js, err := link.jetStream()
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, answerTimeout)
	defer stop()
	ctx, cancel := background.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(link.ctx, func() { cancel(errLost) })()
	defer t.refusals.watch(func(operation, subject string) bool { return operation == "Subscription" || own(subject) }, cancel)()
	if err := link.checkReplies(); err != nil {
		return err
	}
	return t.explain(ctx, link, requests(ctx, js))
}

// explain adds the remedy to a JetStream error. It wraps the errors that a retry cannot fix in [broadcast.ErrRejected].
func (t *stored) explain(ctx context.Context, link *link, err error) error {
	if err == nil || errors.Is(err, broadcast.ErrTooLarge) || errors.Is(err, errFull) {
		return err
	}
	if ctx.Err() != nil || !errors.As(err, new(jetstream.JetStreamError)) && !errors.As(err, new(*jetstream.APIError)) {
		if errors.Is(err, nats.ErrNoResponders) {
			return fmt.Errorf("natsbus: no JetStream answers: it must be enabled on the servers and for the account: %w", err)
		}
		return link.explain(ctx, err)
	}
	remedy := ""
	switch code(err) {
	case codeNoResources, codeNoStorage:
		remedy = "give the account more storage, or lower JetStreamOptions.MaxBytes"
	case codeTooManyStreams:
		remedy = "allow the account another stream"
	case codeStreamTooLarge:
		remedy = "allow the account larger streams, or lower JetStreamOptions.MaxBytes"
	case codeNoReplicas, codeNoTier:
		remedy = fmt.Sprintf("JetStreamOptions.Replicas is %d: a single server keeps 1, and an account may have limits for other numbers only", t.options.Replicas)
	case codeWorkQueue:
		remedy = fmt.Sprintf("the stream %q gives each message to one reader: it needs the retention \"limits\"", t.options.Stream)
	case codeTooManyConsumers: // not permanent: consumers are freed when other nodes stop
		return fmt.Errorf("natsbus: JetStream: %w: allow the account more consumers: each node needs one for each topic", err)
	case codeOverlap:
		remedy = fmt.Sprintf("another stream takes %q: name it in JetStreamOptions.Stream, or choose another Prefix", t.subjects())
	case codeSealed:
		remedy = fmt.Sprintf("the stream %q takes no more messages: replace it", t.options.Stream)
	case codeAckPending, codeAckPendingLimit, codeInactiveLimit:
		remedy = fmt.Sprintf("remove the consumer_limits of the stream %q", t.options.Stream)
	case jetstream.JSErrCodeStreamNotFound:
		return fmt.Errorf("natsbus: there is no stream %q: make it, with the subject %q: %w", t.options.Stream, t.subjects(), err)
	}
	if remedy == "" {
		return fmt.Errorf("natsbus: JetStream: %w", err)
	}
	return fmt.Errorf("natsbus: %w: JetStream: %w: %s", broadcast.ErrRejected, err, remedy)
}

// errFull is temporary: storage is freed when this stream or another stream of the account removes messages.
var errFull = errors.New("natsbus: the account's storage is full: give it more, or have its streams keep less")

// JetStream error codes for which nats.go has no constants.
const (
	codeNoResources      jetstream.ErrorCode = 10002
	codeTooManyConsumers jetstream.ErrorCode = 10026
	codeTooManyStreams   jetstream.ErrorCode = 10027
	codeNoStorage        jetstream.ErrorCode = 10047
	codeOverlap          jetstream.ErrorCode = 10065
	codeNoReplicas       jetstream.ErrorCode = 10074
	codeNoTier           jetstream.ErrorCode = 10120
	codeStreamTooLarge   jetstream.ErrorCode = 10122
	codeSealed           jetstream.ErrorCode = 10109
	codeAckPending       jetstream.ErrorCode = 10082
	codeAckPendingLimit  jetstream.ErrorCode = 10121
	codeInactiveLimit    jetstream.ErrorCode = 10153
	codeWorkQueue        jetstream.ErrorCode = 10098
)

// code returns the JetStream API error code in err, or 0 if there is none.
func code(err error) jetstream.ErrorCode {
	if answer, ok := errors.AsType[*jetstream.APIError](err); ok {
		return answer.ErrorCode
	}
	if answer, ok := errors.AsType[jetstream.JetStreamError](err); ok && answer.APIError() != nil {
		return answer.APIError().ErrorCode
	}
	return 0
}

// Send implements [broadcast.Transport].
func (t *stored) Send(ctx context.Context, frame broadcast.Frame) error {
	link, err := t.use(ctx)
	if err != nil {
		return err
	}
	subject := t.subject(frame.Topic)
	var ack *jetstream.PubAck
	publish := func() error {
		return t.ask(ctx, link, func(on string) bool { return on == subject }, func(ctx context.Context, js jetstream.JetStream) (err error) {
			switch ack, err = js.Publish(ctx, subject, frame.Data, jetstream.WithRetryAttempts(0)); {
			case errors.Is(err, nats.ErrMaxPayload):
				return tooLarge(frame, "the server's max_payload", link.conn.MaxPayload())
			case code(err) == codeNoResources:
				return fmt.Errorf("%w: %w", errFull, err)
			}
			return err
		})
	}
	switch err = publish(); {
	case errors.Is(err, jetstream.ErrNoStreamResponse):
		if _, err = t.find(ctx, link, subject); err == nil {
			err = publish()
		}
	case code(err) == jetstream.JSErrCodeStreamMessageExceedsMaximum:
		if info, err := t.find(ctx, link, subject); err == nil && info.Config.MaxMsgSize > 0 {
			t.maxSize.Learn(int(info.Config.MaxMsgSize), maxSizeTTL)
			return tooLarge(frame, "the stream's max_msg_size", int64(info.Config.MaxMsgSize))
		}
	case err == nil && ack.Stream != t.options.Stream && !t.copies.Load():
		// Another stream has stored the message. That is an error, unless the configured stream copies other streams (a
		// JetStream mirror, or sources).
		_, err = t.find(ctx, link, subject)
		t.copies.Store(err == nil)
	}
	return err
}

// maxSizeTTL is how long a stream's max_msg_size is cached. An operator may raise the limit, and another refusal costs
// two round trips.
const maxSizeTTL = 5 * time.Second

// FrameLimit implements [broadcast.Limiter].
func (t *stored) FrameLimit(topic string) int {
	// A cached max_msg_size is the smaller of the two limits: the stream has refused a message that fit max_payload.
	return cmp.Or(t.maxSize.Bytes(), t.client.FrameLimit(topic))
}

// Listen implements [broadcast.Transport]. It looks up the stream's last sequence number, and delivers every message of
// the topic that is stored after it.
func (t *stored) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	r := &reader{transport: t}
	return t.listen(ctx, t.subject(topic), receiver, r.serve)
}
