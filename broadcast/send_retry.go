package broadcast

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	sendTimeout   = 5 * time.Second
	maxRetryDelay = 500 * time.Millisecond
	// slowSend is how long a Send must have run before the end of its context counts as a failure of the broker.
	slowSend = 500 * time.Millisecond
)

// errInterrupted means that a send stopped because the publisher's context ended, not because the broker failed.
var errInterrupted = errors.New("broadcast: the publisher's context has ended")

// deliver retries a frame until the broker accepts it or refuses it permanently, all its messages time out, or the bus
// is closed. It then reports the result to the publishers, except that it requeues a batch that was too large. Each
// attempt sends the same bytes, so that subscribers recognize duplicates. first is the sequence number of the frame's
// first message. err is the error of an earlier attempt, or nil.
func (l *lane) deliver(frame Frame, first uint64, batch []*outgoing, err error) {
	pause, timeout := background.Backoff{Max: maxRetryDelay}, sendTimeout
	// The first attempt ended with the publisher's context, not by a failure of the broker, so retry at once. Use a
	// short timeout, so that other publishers learn soon if the broker is unresponsive.
	if errors.Is(err, errInterrupted) {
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
		// Reuse the sequence number only if a Publish call gets the error, and no earlier attempt may have arrived. A
		// dropped message from Enqueue uses up its number, so that subscribers get a gap.
		if o := batch[0]; o.done != nil && !o.tried {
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

func retryable(err error) bool {
	return !errors.Is(err, ErrRejected) && !errors.Is(err, ErrTooLarge) && !errors.Is(err, ErrClosed)
}

// expire fails the messages whose deadline has passed, in the batch and in the queue. It reports whether the batch
// still has a message to send.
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
	for l.queue.first != nil {
		o := l.queue.first
		if o.record == nil || now.Before(o.deadline) {
			break
		}
		l.queue.remove(o)
		l.bus.outbox.release(1, o.size)
		if o.done == nil || o.tried {
			// Enqueue has reported success for this message, or a failed send may have delivered it. Skip a sequence
			// number, so that subscribers get a gap.
			l.sequence++
		}
		l.finishLocked(o, outcome)
		expired = append(expired, o)
	}
	return hope
}

// separate requeues the messages of a frame that was too large, to be sent one per frame, because each may fit alone.
// They get the same sequence numbers again, so subscribers recognize duplicates. The caller must have set l.busy.
func (l *lane) separate(first uint64, batch []*outgoing) {
	l.takeBack(first, len(batch))
	l.news()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.trouble = nil
	for _, o := range slices.Backward(batch) {
		o.alone = true
		l.queue.pushFront(o)
		l.dropIfAbandonedLocked(o)
	}
}

// takeBack frees the sequence numbers of a frame that the broker refused as too large. The next messages reuse the
// numbers, so subscribers see no gap. The caller must have set l.busy.
func (l *lane) takeBack(first uint64, count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sequence == first+uint64(count)-1 {
		l.sequence = first - 1
	}
}

// finishLocked passes the result of a message to its Publish call, at most once. For a message from Enqueue, it saves
// an error for the next Flush.
func (l *lane) finishLocked(o *outgoing, outcome error) {
	if o.receipt != nil && !o.finished {
		o.receipt(outcome)
	}
	switch {
	case o.finished:
	case o.done != nil:
		o.done <- outcome
	case outcome != nil:
		l.failure, l.dropped = outcome, true
	}
	o.finished = true
}

// report ends the spans of the messages in left that came from Enqueue. If cause is not nil, it also counts and logs
// them as dropped, because no caller waits for their error.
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
