package broadcast

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/telemetry"
)

// outbox counts what waits to be accepted by the broker, over all lanes.
type outbox struct {
	messages, bytes       atomic.Int64
	maxMessages, maxBytes int64
}

// reserve takes room for one message of the size; false means that there is none.
func (o *outbox) reserve(size int) bool {
	messages, bytes := o.messages.Add(1), o.bytes.Add(int64(size))
	if messages > o.maxMessages || bytes > o.maxBytes && messages > 1 {
		o.release(1, size)
		return false
	}
	return true
}

func (o *outbox) release(messages, size int) {
	o.messages.Add(-int64(messages))
	o.bytes.Add(-int64(size))
}

// outgoing is one message in the outbox, or, with no record, a mark that Flush waits for.
type outgoing struct {
	record   []byte
	size     int
	deadline time.Time
	done     chan error // takes the outcome; nil when nobody waits
	gone     bool       // its publisher has given up before it was put in a frame
	alone    bool       // it shares no frame: one that it was in was too large
	finished bool       // the outcome has been told
	tried    bool       // sending it has failed, and yet subscribers may have it: no other message gets its number
	seq      uint64     // its number in the frame

	span    telemetry.Publish // of an enqueued message
	payload int               // its size, for the span
}

const (
	sendTimeout   = 5 * time.Second
	maxRetryDelay = 500 * time.Millisecond
	slowSend      = 500 * time.Millisecond // a Send that its context interrupts sooner says nothing about the broker
)

// errInterrupted is the outcome of an attempt whose publisher has left.
var errInterrupted = errors.New("broadcast: the publisher's context has ended")

// deliver sends a frame until it is accepted, its messages' time is up, or the bus is closed, and tells the outcome. It sends the
// same bytes each time, so that a repetition is recognised. first is the number of the frame's first message, and err the outcome
// of an attempt made before.
func (l *lane) deliver(frame Frame, first uint64, batch []*outgoing, err error) {
	pause, timeout := background.Backoff{Max: maxRetryDelay}, sendTimeout
	if errors.Is(err, errInterrupted) { // the broker has not failed, but further publishers must soon learn if it is silent
		err, timeout = nil, 2*slowSend
	}
	for ; ; timeout = sendTimeout {
		if err == nil {
			ctx, cancel := context.WithTimeout(l.bus.sending, timeout)
			err = l.send(ctx, frame)
			cancel()
		}
		if err == nil {
			break
		}
		if l.bus.sending.Err() != nil {
			err = ErrClosed
			break
		}
		if !retryable(err) || !l.expire(batch, err) {
			break
		}
		l.bus.counters.retries.Add(1)
		pause.Wait(l.bus.sending)
		err = nil
	}
	if errors.Is(err, ErrTooLarge) {
		if len(batch) > 1 {
			l.separate(first, batch)
			return
		}
		if o := batch[0]; o.done != nil && !o.tried { // where nobody waits for the outcome, subscribers must see the loss
			l.takeBack(first, 1)
		}
	}
	outcome := err
	if err != nil {
		outcome = l.undelivered(err)
	}
	size := 0
	l.mu.Lock()
	l.trouble = nil
	for _, o := range batch {
		size += o.size
		l.finishLocked(o, outcome)
	}
	l.mu.Unlock()
	l.bus.outbox.release(len(batch), size)
	l.report(batch, outcome)
	l.news()
}

// separate has the messages of a frame sent again, one at a time: the frame was too large, and each of them may fit. They keep their
// numbers, by which subscribers recognise what they have. The lane is busy.
func (l *lane) separate(first uint64, batch []*outgoing) {
	l.takeBack(first, len(batch))
	l.news()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trouble = nil
	for _, o := range batch {
		o.alone = true
	}
	l.queue = slices.Concat(batch, l.queue)
}

// expire tells those whose time is up, in the batch and behind it, and reports whether anybody in the batch has time left.
func (l *lane) expire(batch []*outgoing, cause error) bool {
	now := time.Now()
	outcome := l.undelivered(cause)
	hope, expired := false, []*outgoing(nil)
	defer func() { l.report(expired, outcome) }()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trouble = cause
	for _, o := range batch {
		o.tried = true
		if now.Before(o.deadline) {
			hope = true
		} else if o.done != nil {
			l.finishLocked(o, outcome)
		}
	}
	for len(l.queue) > 0 {
		o := l.queue[0]
		if o.record == nil || now.Before(o.deadline) {
			break
		}
		l.queue[0] = nil
		l.queue = l.queue[1:]
		l.bus.outbox.release(1, o.size)
		if o.done == nil || o.tried {
			// Its publisher was told that it would be sent, or it may have been. Using a number up makes subscribers see what they miss.
			l.sequence++
		}
		l.finishLocked(o, outcome)
		expired = append(expired, o)
	}
	return hope
}

// finishLocked tells the outcome of a message, once.
func (l *lane) finishLocked(o *outgoing, outcome error) {
	switch {
	case o.finished:
	case o.done != nil:
		o.done <- outcome
	case outcome != nil:
		l.failure, l.dropped = outcome, true
	}
	o.finished = true
}

// report records the outcome of the enqueued messages among those that have left the outbox.
func (l *lane) report(left []*outgoing, cause error) {
	messages := 0
	for _, o := range left {
		if o.done == nil {
			l.bus.endSpan(o.span, o.seq, o.payload, cause)
			messages++
		}
	}
	if messages == 0 || cause == nil {
		return
	}
	l.bus.counters.undelivered.Add(uint64(messages))
	l.mu.Lock()
	more, ok := l.drops.allow()
	l.mu.Unlock()
	if ok {
		l.bus.options.Logger.LogAttrs(context.Background(), slog.LevelError, "broadcast: enqueued messages were not delivered",
			slog.String("topic", l.topic), slog.Int("messages", messages), slog.Any("error", cause), slog.Int("more", more))
	}
}

func (l *lane) undelivered(cause error) error {
	if errors.Is(cause, ErrClosed) {
		return fmt.Errorf("%w: %w", ErrUndelivered, ErrClosed)
	}
	return fmt.Errorf("%w on %q: %w", ErrUndelivered, l.topic, cause)
}

func retryable(err error) bool {
	return !errors.Is(err, ErrRejected) && !errors.Is(err, ErrTooLarge) && !errors.Is(err, ErrClosed)
}

// send hands a frame to the transport, and to this bus's own subscriptions if the transport does not.
func (l *lane) send(ctx context.Context, frame Frame) error {
	began := time.Now()
	err := l.bus.options.Transport.Send(ctx, frame)
	if err != nil && ctx.Err() != nil && time.Since(began) < slowSend {
		return err
	}
	if err == nil || errors.Is(err, ErrTooLarge) {
		l.sendErr.Store(nil)
	} else {
		l.sendErr.Store(new(err))
	}
	if err != nil {
		l.bus.counters.sendErrors.Add(1)
		return err
	}
	l.bus.counters.framesSent.Add(1)
	l.bus.loopBack(frame)
	return nil
}
