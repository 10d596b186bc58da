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
	"github.com/go-nearcache/nearcache/internal/background"
)

// stored carries frames over one stream, in which each topic has a subject.
type stored struct {
	*client
	options JetStreamOptions
	copies  atomic.Bool        // the stream is a mirror, or has sources
	maxSize plumbing.SizeLimit // the stream's max_msg_size

	sessions sync.Map // the current *session of each subject, for fences
}

// NewJetStream returns a transport on a JetStream stream. It delivers at least once and in order, from the moment of
// Subscribe. After a disconnect, a node continues from its last position. It gets [broadcast.Resumed] when it has
// caught up, or [broadcast.Trimmed] if the broker has dropped unread frames. A restarted node gets only new messages.
//
// The transport connects on first use, so NewJetStream succeeds while the servers are unavailable.
//
// A user with permissions needs publish on "nearcache.bus.stream.>" (the prefix), "$JS.API.STREAM.INFO.nearcache-bus"
// (the stream), "$JS.API.CONSUMER.*.nearcache-bus.>" and "$JS.FC.nearcache-bus.>", subscribe on "_INBOX.>", and
// "$JS.API.STREAM.CREATE.nearcache-bus" unless the stream exists. A fence also needs publish on
// "$JS.API.STREAM.MSG.GET.nearcache-bus".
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
	// No signals: a stream may drop what a connected node has not read yet. Sequence numbers find that.
	return broadcast.Capabilities{System: "nats", Address: t.address, Ordered: true, Replay: true, Echo: true}
}

func (t *stored) subject(topic string) string { return t.options.Prefix + streamName + encode(topic) }

// subjects are those of all topics.
func (t *stored) subjects() string { return t.options.Prefix + streamName + ">" }

// drop deletes a consumer without waiting for it. If that does not reach the server, it deletes the consumer some seconds later.
func (t *stored) drop(conn *nats.Conn, consumer string) {
	_ = conn.PublishRequest(t.apiPrefix+"CONSUMER.DELETE."+t.options.Stream+"."+consumer, conn.NewInbox(), nil)
}

// ask runs requests. It breaks them off when the connection is lost, or when the server refuses what they need: no answer would come.
// own recognizes the subjects that the requests publish on. Refusals of other subjects belong to other callers.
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

// explain says what went wrong, and what to do about it if trying again does not help.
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
	case codeTooManyConsumers: // until other nodes leave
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

// errFull passes as messages are dropped, of this stream or of others.
var errFull = errors.New("natsbus: the account's storage is full: give it more, or have its streams keep less")

// Codes of JetStream's errors that its client has no names for.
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

// code returns the code of an error of JetStream, or 0.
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
		_, err = t.find(ctx, link, subject) // another stream has taken the frame: ours must copy from there
		t.copies.Store(err == nil)
	}
	return err
}

// maxSizeTTL is how long a max_msg_size is believed. Another refusal costs two round trips.
const maxSizeTTL = 5 * time.Second

// FrameLimit implements [broadcast.Limiter].
func (t *stored) FrameLimit(topic string) int {
	return cmp.Or(t.maxSize.Bytes(), t.client.FrameLimit(topic)) // the stream only sees frames that the server takes
}

// Listen implements [broadcast.Transport]. The topic is live as soon as the end of the stream is known: what is added after that will be read.
func (t *stored) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	r := &reader{transport: t}
	return t.listen(ctx, t.subject(topic), receiver, r.serve)
}
