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

// sendWithRetries retries a frame until the broker accepts it or refuses it permanently, all its messages time out, or
// the bus is closed. It then reports the result to the publishers, except that it requeues a batch that was too large.
// Each attempt sends the same bytes, so that subscribers recognize duplicates. first is the sequence number of the
// frame's first message. err is the error of an earlier attempt, or nil.
func (s *sender) sendWithRetries(frame Frame, first uint64, batch []*queuedMessage, err error) {
	pause, timeout := background.Backoff{Max: maxRetryDelay}, sendTimeout
	// The first attempt ended with the publisher's context, not by a failure of the broker, so retry at once. Use a
	// short timeout, so that other publishers learn soon if the broker is unresponsive.
	if errors.Is(err, errInterrupted) {
		err, timeout = nil, 2*slowSend
	}
	for ; ; timeout = sendTimeout {
		if err == nil {
			ctx, cancel := context.WithTimeout(s.bus.sending, timeout)
			err = s.send(ctx, frame)
			cancel()
		}
		if err == nil {
			break
		}
		if s.bus.sending.Err() != nil {
			err = ErrClosed
			break
		}
		if !retryable(err) || !s.expire(batch, err) {
			break
		}
		s.bus.counters.retries.Add(1)
		pause.Wait(s.bus.sending)
		err = nil
	}
	if errors.Is(err, ErrTooLarge) {
		if len(batch) > 1 {
			s.requeueSingly(first, batch)
			return
		}
		// Reuse the sequence number only if a Publish call gets the error, and no earlier attempt may have arrived. A
		// dropped message from Enqueue uses up its number, so that subscribers get a gap.
		if queued := batch[0]; queued.done != nil && !queued.tried {
			s.reuseSequence(first, 1)
		}
	}
	outcome := err
	if err != nil {
		outcome = s.undelivered(err)
	}
	size := 0
	s.mu.Lock()
	s.retryErr = nil
	for _, queued := range batch {
		size += queued.size
		s.finishLocked(queued, outcome)
	}
	s.mu.Unlock()
	s.bus.outbox.release(len(batch), size)
	s.reportEnqueued(batch, outcome)
	s.frameFinished()
}

func retryable(err error) bool {
	return !errors.Is(err, ErrRejected) && !errors.Is(err, ErrTooLarge) && !errors.Is(err, ErrClosed)
}

// expire fails the messages whose deadline has passed, in the batch and in the queue. It reports whether the batch
// still has a message to send.
func (s *sender) expire(batch []*queuedMessage, cause error) bool {
	now := time.Now()
	outcome := s.undelivered(cause)
	hope, expired := false, []*queuedMessage(nil)
	defer func() { s.reportEnqueued(expired, outcome) }()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retryErr = cause
	for _, queued := range batch {
		queued.tried = true
		if now.Before(queued.deadline) {
			hope = true
		} else if queued.done != nil {
			s.finishLocked(queued, outcome)
		}
	}
	for s.queue.first != nil {
		queued := s.queue.first
		if queued.record == nil || now.Before(queued.deadline) {
			break
		}
		s.queue.remove(queued)
		s.bus.outbox.release(1, queued.size)
		if queued.done == nil || queued.tried {
			// Enqueue has reported success for this message, or a failed send may have delivered it. Skip a sequence
			// number, so that subscribers get a gap.
			s.sequence++
		}
		s.finishLocked(queued, outcome)
		expired = append(expired, queued)
	}
	return hope
}

// requeueSingly requeues the messages of a frame that was too large, to be sent one per frame, because each may fit
// alone. They get the same sequence numbers again, so subscribers recognize duplicates. The caller must have set
// s.busy.
func (s *sender) requeueSingly(first uint64, batch []*queuedMessage) {
	s.reuseSequence(first, len(batch))
	s.frameFinished()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retryErr = nil
	for _, queued := range slices.Backward(batch) {
		queued.alone = true
		s.queue.pushFront(queued)
		s.dropIfAbandonedLocked(queued)
	}
}

// reuseSequence frees the sequence numbers of a frame that the broker refused as too large. The next messages reuse the
// numbers, so subscribers see no gap. The caller must have set s.busy.
func (s *sender) reuseSequence(first uint64, count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sequence == first+uint64(count)-1 {
		s.sequence = first - 1
	}
}

// finishLocked passes the result of a message to its Publish call, at most once. For a message from Enqueue, it saves
// an error for the next Flush.
func (s *sender) finishLocked(queued *queuedMessage, outcome error) {
	if queued.receipt != nil && !queued.finished {
		queued.receipt(outcome)
	}
	switch {
	case queued.finished:
	case queued.done != nil:
		queued.done <- outcome
	case outcome != nil:
		s.flushErr, s.dropped = outcome, true
	}
	queued.finished = true
}

// reportEnqueued ends the spans of the messages in left that came from Enqueue. If cause is not nil, it also counts and
// logs them as dropped, because no caller waits for their error.
func (s *sender) reportEnqueued(left []*queuedMessage, cause error) {
	messages := 0
	for _, queued := range left {
		if queued.done == nil {
			s.bus.endSpan(queued.span, queued.seq, queued.payloadSize, cause)
			messages++
		}
	}
	if messages == 0 || cause == nil {
		return
	}
	s.bus.counters.undelivered.Add(uint64(messages))
	s.mu.Lock()
	more, ok := s.dropLog.allow()
	s.mu.Unlock()
	if ok {
		s.bus.options.Logger.LogAttrs(context.Background(), slog.LevelError, "broadcast: enqueued messages were not delivered",
			slog.String("topic", s.topic), slog.Int("messages", messages), slog.Any("error", cause), slog.Int("more", more))
	}
}

func (s *sender) undelivered(cause error) error {
	if errors.Is(cause, ErrClosed) {
		return fmt.Errorf("%w: %w", ErrUndelivered, ErrClosed)
	}
	return fmt.Errorf("%w on %q: %w", ErrUndelivered, s.topic, cause)
}
