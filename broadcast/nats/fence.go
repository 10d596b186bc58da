package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

var (
	errNotReading = errors.New("natsbus: no fence while the topic is not being read: the connection is down, or the node is catching up")
	errReplaced   = errors.New("natsbus: the stream was recreated")
)

// stamp identifies a stored message. The timestamp distinguishes it from a message with the same sequence number in a
// recreated stream.
type stamp struct {
	Seq  uint64    `json:"seq"`
	Time time.Time `json:"time"`
}

func (a stamp) is(b stamp) bool { return a.Seq != 0 && a.Seq == b.Seq && a.Time.Equal(b.Time) }

// Fence implements [broadcast.Fencer]. It asks the stream's leader for the topic's last message, and waits until the
// listener has read that message.
func (t *stored) Fence(ctx context.Context, topic string) error {
	found, ok := t.sessions.Load(t.subject(topic))
	if !ok {
		return errNotReading
	}
	s := found.(*session)
	if s.copied {
		return fmt.Errorf("natsbus: the stream %q is a mirror or has sources, so it may lag: name the stream that takes the messages in "+
			"JetStreamOptions.Stream and Domain: %w", t.options.Stream, broadcast.ErrNoFence)
	}
	<-s.ready
	return s.fence(ctx)
}

func (s *session) fence(ctx context.Context) error {
	r := s.reader
	var next uint64
	var read, fenced stamp
	if err := s.whileReading(func() { next, read, fenced = r.next, stamp{r.last, r.time}, r.fenced }); err != nil {
		return err
	}
	last, err := r.transport.lastMessage(ctx, s.link, s.subject)
	switch {
	case err != nil:
		return err
	case last.is(read), last.is(fenced):
		return nil
	case last.Seq < next:
		err = s.checkStream(ctx)
	default:
		err = s.reach(ctx, last.Seq)
	}
	if err != nil {
		return err
	}
	return s.whileReading(func() {
		// If the topic's last stored message is newer than the last delivered one, the reader has skipped it.
		if last.Time.After(r.time) {
			s.lose()
		}
		r.fenced = last
	})
}

// whileReading calls do under the reader's lock. It fails instead if the session's JetStream consumer has ended, or
// delivery is interrupted.
func (s *session) whileReading(do func()) error {
	s.reader.mu.Lock()
	defer s.reader.mu.Unlock()
	if _, down := s.Status(); down || s.over {
		return errNotReading
	}
	do()
	return nil
}

// reach waits until the reader has read past the stream sequence number seq.
func (s *session) reach(ctx context.Context, seq uint64) error {
	for {
		var reached bool
		if err := s.whileReading(func() { reached = s.reader.next > seq }); err != nil || reached {
			return err
		}
		if err := background.Wait(ctx, s.progress); err != nil {
			return err
		}
	}
}

// checkStream is called when a fence finds no message of the topic at or after the reader's position. That is harmless
// if the topic is idle, or the consumer's replica is ahead of the leader. checkStream detects the harmful causes: the
// stream was recreated, or has removed unread messages.
func (s *session) checkStream(ctx context.Context) error {
	r := s.reader
	info, err := r.transport.find(ctx, s.link, s.subject)
	if err != nil {
		return err
	}
	var replaced error
	err = s.whileReading(func() {
		switch {
		case !info.Created.Equal(r.made):
			replaced, r.lost, s.over = errReplaced, true, true
			s.fail(replaced)
		case info.State.FirstSeq > r.next || hasHoles(info.State, r.next):
			r.next = max(r.next, info.State.LastSeq+1)
			s.lose()
		}
	})
	return errors.Join(err, replaced)
}

// lastMessage returns the last stored message of a subject, or the zero stamp if there is none. It sends STREAM.MSG.GET
// itself, because only the stream's leader answers that request. nats.go's GetLastMsgForSubject prefers a direct get,
// which a lagging replica or mirror may answer.
func (t *stored) lastMessage(ctx context.Context, link *link, subject string) (stamp, error) {
	api := t.apiPrefix + "STREAM.MSG.GET." + t.options.Stream
	var answer struct {
		Message stamp               `json:"message"`
		Error   *jetstream.APIError `json:"error"`
	}
	err := t.ask(ctx, link, func(refused string) bool { return refused == api }, func(ctx context.Context, _ jetstream.JetStream) error {
		// %q gives valid JSON here, because subjects are printable ASCII.
		reply, err := link.conn.RequestWithContext(ctx, api, fmt.Appendf(nil, `{"last_by_subj":%q}`, subject))
		if err != nil {
			return err
		}
		if err := json.Unmarshal(reply.Data, &answer); err != nil {
			return fmt.Errorf("natsbus: the reply to %s: %w", api, err)
		}
		switch {
		case answer.Error == nil && answer.Message.Seq == 0:
			return jetstream.ErrInvalidJetStreamResponse
		case answer.Error != nil && answer.Error.ErrorCode != jetstream.JSErrCodeMessageNotFound:
			return answer.Error
		}
		return nil
	})
	return answer.Message, err
}
