package broadcast

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buffers"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	sendTimeout   = 5 * time.Second        // limits one attempt to send a frame
	maxRetryDelay = 500 * time.Millisecond // the longest pause between two attempts
	// slowSend is how long a Send must have run before the end of its context counts as a failure of the broker.
	slowSend = 500 * time.Millisecond
)

// errInterrupted means that a send stopped because the publisher's context ended, not because the broker failed.
var errInterrupted = errors.New("broadcast: the publisher's context has ended")

// retryInBackground passes a frame that sendInline could not send to a new goroutine, together with its buffer and
// s.busy. That goroutine then sends the queue. The result lets the publisher wait for the message.
func (s *sender) retryInBackground(buffer *[]byte, frame []byte, seq uint64, record []byte, err error) *queuedMessage {
	queued := s.newQueuedMessage(record)
	queued.record = nil // the publisher reuses the record's buffer, and the retry needs only the frame
	queued.done = make(chan error, 1)
	queued.tried = true
	s.bus.running.Go(func() {
		s.sendWithRetries(Frame{Topic: s.topic, Data: frame}, seq, []*queuedMessage{queued}, err)
		buffers.Frames.Put(buffer, frame)
		s.sendQueued()
	})
	return queued
}

// sendWithRetries sends the frame of a batch, and reports the result to the publishers. If the frame is too large, it
// requeues the messages instead. first is the sequence number of the first message. earlier is the error of an earlier
// attempt, or nil. The caller holds s.busy.
func (s *sender) sendWithRetries(frame Frame, first uint64, batch []*queuedMessage, earlier error) {
	err := s.retry(frame, batch, earlier)
	if errors.Is(err, ErrTooLarge) {
		if len(batch) > 1 {
			s.requeueSingly(first, batch)
			return
		}
		// Reuse the sequence number only if a Publish call gets the error, and no earlier attempt may have arrived. A
		// dropped message from Enqueue uses up its number, so that subscribers get a gap.
		if queued := batch[0]; !queued.fromEnqueue() && !queued.tried {
			s.reuseSequence(first, 1)
		}
	}
	if err != nil {
		err = s.undelivered(err)
	}
	s.finishBatch(batch, err)
}

// retry sends a frame until the broker accepts it or refuses it permanently, all its messages time out, or the bus is
// closed. Each attempt sends the same bytes, so that subscribers recognize duplicates.
func (s *sender) retry(frame Frame, batch []*queuedMessage, earlier error) error {
	err := earlier
	switch {
	case earlier == nil:
		err = s.sendWithin(sendTimeout, frame)
	case errors.Is(earlier, errInterrupted):
		// The broker has not failed, so retry at once. Use a short timeout, so that other publishers learn soon if the
		// broker is unresponsive.
		err = s.sendWithin(2*slowSend, frame)
	}
	pause := background.Backoff{Max: maxRetryDelay}
	for err != nil {
		if s.bus.sending.Err() != nil {
			return ErrClosed
		}
		if !retryable(err) {
			return err
		}
		if anyLeft := s.expire(batch, err); !anyLeft {
			return err
		}
		s.bus.counters.retries.Add(1)
		pause.Wait(s.bus.sending)
		err = s.sendWithin(sendTimeout, frame)
	}
	return nil
}

// sendWithin makes one attempt to send a frame.
func (s *sender) sendWithin(timeout time.Duration, frame Frame) error {
	ctx, cancel := context.WithTimeout(s.bus.sending, timeout)
	defer cancel()
	return s.send(ctx, frame)
}

// retryable reports whether another attempt may succeed.
func retryable(err error) bool {
	return !errors.Is(err, ErrRejected) && !errors.Is(err, ErrTooLarge) && !errors.Is(err, ErrClosed)
}

// expire fails the messages whose deadline has passed, in the batch and in the queue. It reports whether the batch
// still has a message to send.
func (s *sender) expire(batch []*queuedMessage, cause error) (anyLeft bool) {
	now := time.Now()
	outcome := s.undelivered(cause)
	var expired []*queuedMessage
	defer func() { s.reportEnqueued(expired, outcome) }() // after the unlock
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retryErr = cause
	for _, queued := range batch {
		queued.tried = true
		if now.Before(queued.deadline) {
			anyLeft = true
		} else if !queued.fromEnqueue() {
			s.finishLocked(queued, outcome)
		}
	}
	for s.queue.first != nil {
		queued := s.queue.first
		if queued.isFlushMark || now.Before(queued.deadline) {
			break
		}
		s.queue.remove(queued)
		s.bus.outbox.release(1, queued.size)
		if queued.fromEnqueue() || queued.tried {
			// Enqueue has reported success for this message, or a failed send may have delivered it. Skip a sequence
			// number, so that subscribers get a gap.
			s.sequence++
		}
		s.finishLocked(queued, outcome)
		expired = append(expired, queued)
	}
	return anyLeft
}

// requeueSingly requeues the messages of a frame that was too large, to be sent one per frame, because each may fit
// alone. They get the same sequence numbers again, so subscribers recognize duplicates. The caller holds s.busy.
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
// numbers, so subscribers see no gap. The caller holds s.busy.
func (s *sender) reuseSequence(first uint64, count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sequence == first+uint64(count)-1 {
		s.sequence = first - 1
	}
}

// finishBatch reports the outcome of a frame to its publishers, and frees the messages' room in the send queue.
func (s *sender) finishBatch(batch []*queuedMessage, outcome error) {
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

// finishLocked passes the result of a message to its Publish call, at most once. For a message from Enqueue, it saves
// an error for the next Flush.
func (s *sender) finishLocked(queued *queuedMessage, outcome error) {
	if queued.finished {
		return
	}
	if queued.receipt != nil {
		queued.receipt(outcome)
	}
	if !queued.fromEnqueue() {
		queued.done <- outcome
	} else if outcome != nil {
		s.flushErr = outcome
		s.heartbeat.dropped = true
	}
	queued.finished = true
}

// reportEnqueued ends the spans of the finished messages that came from Enqueue. If cause is not nil, it also counts
// and logs them as dropped, because no caller waits for their error.
func (s *sender) reportEnqueued(finished []*queuedMessage, cause error) {
	messages := 0
	for _, queued := range finished {
		if queued.fromEnqueue() {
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
		s.bus.options.Logger.LogAttrs(context.Background(), slog.LevelError,
			"broadcast: enqueued messages were not delivered",
			slog.String("topic", s.topic), slog.Int("messages", messages),
			slog.Any("error", cause), slog.Int("more", more),
			slog.String("remedy", "check the broker, and use Publish where the caller must learn of a loss"))
	}
}

// undelivered returns the error that a publisher gets for a message that the broker has not accepted.
func (s *sender) undelivered(cause error) error {
	if errors.Is(cause, ErrClosed) {
		return fmt.Errorf("%w: %w", ErrUndelivered, ErrClosed)
	}
	return fmt.Errorf("%w on %q: %w", ErrUndelivered, s.topic, cause)
}
