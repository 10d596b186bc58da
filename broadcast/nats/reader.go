package natsbus

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	idleHeartbeat = time.Second      // the interval of a consumer's idle heartbeats
	silence       = 3 * time.Second  // a consumer that sends nothing for this long counts as gone
	lingering     = 10 * time.Second // the server deletes a consumer that has had no subscriber for this long
)

// Headers of a consumer's control messages.
const (
	headerStatus   = "Status"
	headerConsumer = "Nats-Last-Consumer"    // how many messages the consumer has sent
	headerStream   = "Nats-Last-Stream"      // the last stream sequence number that the consumer has passed
	headerStalled  = "Nats-Consumer-Stalled" // the subject for the flow control reply that a stalled consumer awaits
)

var (
	errMissed = errors.New("natsbus: a message of the consumer did not arrive")
	errSilent = errors.New("natsbus: the consumer has fallen silent")
)

// reader holds a topic's position in the stream across reconnects. After each reconnect, a new ephemeral push consumer
// starts at the last message that was read, so that message should arrive again. If another message arrives first, the
// stream has lost or replaced messages meanwhile.
type reader struct {
	transport *stored

	mu   sync.Mutex // guards the fields below, and the mutable fields of this reader's sessions
	next uint64     // the position: the first stream sequence number not read yet; 0 before the first consumer
	last uint64     // the sequence number of the message read last; 0 if there is none
	time time.Time  // the last read message's timestamp; before any, that of the stream's last message
	made time.Time  // the stream's creation time, which reveals a recreated stream
	lost bool       // messages may be lost, and the receiver has not been told yet

	// fenced is the topic's last message at the latest fence. A later fence that finds the same message need not wait:
	// the message was read, is older than Listen, or was reported as lost.
	fenced stamp
}

// session is the lifetime of one ephemeral JetStream consumer, which delivers one topic on one connection.
type session struct {
	*listener
	reader *reader
	link   *link
	name   string
	inbox  string        // the consumer's deliver subject
	ready  chan struct{} // closed when the consumer's setup has ended; deliveries wait until then
	broken chan error

	copied   bool              // the stream copies other streams, so it may lag and Fence fails
	progress background.Signal // wakes the Fence call that waits for the reader to advance

	// The reader's lock guards these fields.
	over      bool
	heard     bool
	verify    bool   // the first delivery must repeat the last message that the reader has read
	delivered uint64 // how many messages this consumer has delivered
	waiting   uint64 // how many messages that were pending at the consumer's creation have not arrived
	end       uint64 // the stream's last sequence number just after the consumer's creation
}

// serve runs one session: it creates a push consumer at the reader's position, and delivers the consumer's messages. It
// blocks until the session fails or the listener is closed, and returns the cause.
func (r *reader) serve(l *listener, link *link) error {
	s := &session{listener: l, reader: r, link: link, name: "nearcache-" + rand.Text(), ready: make(chan struct{}), broken: make(chan error, 1)}
	s.inbox, s.progress = link.conn.NewInbox(), background.NewSignal()
	ready := sync.OnceFunc(func() { close(s.ready) })
	defer ready()
	defer s.stop()
	info, err := r.transport.find(l.Ctx, link, l.subject)
	if err != nil {
		return err
	}
	config := jetstream.ConsumerConfig{
		Name: s.name, DeliverSubject: s.inbox, FilterSubject: l.subject, DeliverPolicy: jetstream.DeliverByStartSequencePolicy,
		OptStartSeq: s.place(info), AckPolicy: jetstream.AckNonePolicy, MaxDeliver: 1, FlowControl: true, IdleHeartbeat: idleHeartbeat,
		InactiveThreshold: min(lingering, cmp.Or(info.Config.ConsumerLimits.InactiveThreshold, lingering)), MemoryStorage: true, Replicas: 1,
		// With 0, the consumer would inherit the stream's limit, which the server refuses with AckNonePolicy.
		MaxAckPending: -1,
	}
	err = r.transport.ask(l.Ctx, link, s.owns, func(ctx context.Context, js jetstream.JetStream) error {
		subscription, err := link.conn.Subscribe(config.DeliverSubject, s.take)
		if err != nil {
			return err
		}
		l.release = func() {
			// Unsubscribe fails only if the connection is closed, which has ended the subscription too.
			_ = subscription.Unsubscribe()
			r.transport.drop(link.conn, s.name)
		}
		consumer, err := js.CreatePushConsumer(ctx, r.transport.options.Stream, config)
		if err == nil {
			s.waiting = consumer.CachedInfo().NumPending + consumer.CachedInfo().Delivered.Consumer
		}
		return err
	})
	if err == nil && s.waiting > 0 {
		info, err = r.transport.find(l.Ctx, link, l.subject)
	}
	if err != nil {
		return err
	}
	s.end, s.copied = info.State.LastSeq, info.Config.Mirror != nil || len(info.Config.Sources) > 0
	r.transport.sessions.Store(l.subject, s)
	defer r.transport.sessions.CompareAndDelete(l.subject, s)
	if started, _ := l.Status(); r.lost || s.verify && s.waiting == 0 {
		s.lose()
	} else if s.waiting == 0 || !started {
		l.Flowing(broadcast.Resumed)
	}
	ready()
	return s.watch(link)
}

// owns reports whether a subject belongs to the session's consumer: its deliver subject, or an API or flow control
// subject with its name.
func (s *session) owns(subject string) bool {
	return subject == s.inbox || strings.Contains(subject, s.name)
}

// place returns the stream sequence number at which a new consumer starts. It first checks the reader's position
// against the stream's state, and sets reader.lost if the stream no longer has all unread messages.
func (s *session) place(info *jetstream.StreamInfo) uint64 {
	r := s.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	first, end, made := info.State.FirstSeq, info.State.LastSeq+1, r.made
	r.made = info.Created
	switch {
	case r.next != 0 && !made.Equal(r.made): // the stream was recreated, so all its messages are unread
		r.next, r.last, r.time, r.lost = 1, 0, time.Time{}, true
	case r.next == 0 || end < r.next: // the first session, or the stream was truncated below the position
		r.next, r.last, r.time, r.lost = end, 0, info.State.LastTime, r.next != 0
		return end
	case first > r.next || hasHoles(info.State, r.next):
		r.next, r.lost = max(first, r.next), true
	}
	s.verify = r.last >= max(first, 1) && !r.lost
	return max(r.last, 1)
}

// lose tells the receiver that messages were lost. The caller must hold the reader's lock, unless deliveries have not
// started.
func (s *session) lose() {
	s.reader.lost, s.verify = false, false
	s.Flowing(broadcast.Trimmed)
}

// watch blocks until the session fails or the listener is closed, and returns the cause.
func (s *session) watch(link *link) error {
	// Two asynchronous errors stop the deliveries, so they end the session. The server may deny the flow control
	// replies. It may also refuse the subscription at its subscription limit, with an error that names no subject.
	began := time.Now()
	defer s.client.refusals.watch(func(_, subject string) bool {
		return s.owns(subject) || subject == "" && time.Since(began) < refusalLimit
	}, s.fail)()
	look := time.NewTicker(silence)
	defer look.Stop()
	for {
		select {
		case <-look.C:
			if !s.takeHeard() {
				return errSilent
			}
		case err := <-s.broken:
			return err
		case <-link.ctx.Done():
			return errLost
		case <-s.Ctx.Done():
			return broadcast.ErrClosed
		}
	}
}

// fail ends the session. If it is called several times, watch returns the first cause.
func (s *session) fail(cause error) {
	select {
	case s.broken <- cause:
	default:
	}
}

func (s *session) takeHeard() bool {
	s.reader.mu.Lock()
	defer s.reader.mu.Unlock()
	heard := s.heard
	s.heard = false
	return heard
}

func (s *session) stop() {
	s.reader.mu.Lock()
	defer s.reader.mu.Unlock()
	s.over = true
	s.progress.Give()
}

// take handles the consumer's messages, including heartbeats and flow control requests. nats.go calls it with one
// message at a time.
func (s *session) take(m *nats.Msg) {
	<-s.ready
	control := len(m.Data) == 0 && m.Header.Get(headerStatus) != ""
	if control {
		// Answer flow control requests, because the server pauses the consumer until it gets the reply.
		for _, reply := range []string{m.Reply, m.Header.Get(headerStalled)} {
			if reply != "" {
				_ = s.link.conn.Publish(reply, nil) // an error means a lost connection, which watch notices
			}
		}
	}
	s.reader.mu.Lock()
	defer s.reader.mu.Unlock()
	if s.over {
		return
	}
	s.heard = true
	s.progress.Give()
	var err error
	if control {
		err = s.heartbeat(m)
	} else {
		err = s.deliver(m)
	}
	if err != nil {
		s.over = true
		s.fail(err)
	}
}

// deliver passes one stored message to the receiver, unless it is a duplicate, and advances the position. It returns
// errMissed if the consumer's sequence numbers show a skipped delivery.
func (s *session) deliver(m *nats.Msg) error {
	about, err := m.Metadata()
	if err != nil {
		return err
	}
	if about.Sequence.Consumer != s.delivered+1 {
		return errMissed
	}
	s.delivered++
	r, seq := s.reader, about.Sequence.Stream
	// Messages were lost in two cases. If the consumer should first repeat the last message read but delivers another,
	// the stream was truncated and has grown again. If a new message arrives before all messages that were pending at
	// the consumer's creation, the stream has removed one of those.
	if s.verify && (seq != r.last || !about.Timestamp.Equal(r.time)) || s.waiting > 0 && seq > s.end {
		s.waiting, r.next = 0, min(r.next, seq)
		s.lose()
	}
	s.verify = false
	// Skip a message that was already delivered, or that is older than Listen.
	if seq >= r.next || about.Timestamp.After(r.time) {
		r.next, r.last, r.time = seq+1, seq, about.Timestamp
		s.Frame(m.Data)
	}
	if s.waiting > 0 {
		if s.waiting--; s.waiting == 0 {
			s.Flowing(broadcast.Resumed)
		}
	}
	return nil
}

// heartbeat handles a control message of the consumer. An idle heartbeat reveals missed deliveries, and advances the
// position.
func (s *session) heartbeat(m *nats.Msg) error {
	delivered, err := strconv.ParseUint(m.Header.Get(headerConsumer), 10, 64)
	if err != nil {
		return nil // a flow control request, which has no sequence numbers
	}
	if delivered != s.delivered {
		return errMissed
	}
	// The consumer has skipped the messages of other topics, so move the position past them.
	if passed, err := strconv.ParseUint(m.Header.Get(headerStream), 10, 64); err == nil {
		s.reader.next = max(s.reader.next, passed+1)
	}
	// The consumer is idle, but messages that were pending at its creation have not arrived. So the stream has removed
	// them.
	if s.waiting > 0 && m.Header.Get(headerStalled) == "" {
		s.waiting = 0
		s.lose()
	}
	return nil
}
