package broadcast

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// Flush waits until every message that was enqueued before the call has been sent or dropped. It returns an error if
// ctx ends first, or if an enqueued message was dropped since the last Flush that did not give up.
func (b *Bus) Flush(ctx context.Context) error {
	var marks []*flushMark
	for _, s := range b.senders.Range {
		if mark := s.(*sender).flush(); mark != nil {
			marks = append(marks, mark)
		}
	}
	var failures []error
	for _, mark := range marks {
		select {
		case mark.err = <-mark.done:
			failures = append(failures, mark.err)
		case <-ctx.Done():
			for _, mark := range marks {
				mark.abandon()
			}
			return fmt.Errorf("broadcast: messages are still waiting for the broker: %w", background.Cause(ctx))
		}
	}
	return errors.Join(failures...)
}

// A flushMark is the place of one Flush call in a sender's queue. When all earlier messages are finished, its channel
// done receives the error of a dropped message from Enqueue, or nil.
type flushMark struct {
	queuedMessage
	sender *sender
	err    error // what Flush has received from done
}

// flush appends a mark to the queue. It returns nil if there is nothing to wait for or to report.
func (s *sender) flush() *flushMark {
	s.mu.Lock()
	defer s.mu.Unlock()
	mark := &flushMark{queuedMessage: queuedMessage{isFlushMark: true, done: make(chan error, 1)}, sender: s}
	switch {
	case s.busy: // the sending goroutine answers mark after the messages before it
		s.queue.pushBack(&mark.queuedMessage)
	case s.flushErr != nil:
		s.answerFlushLocked(&mark.queuedMessage)
	default:
		return nil
	}
	return mark
}

// answerFlushLocked ends the wait of a Flush call, and passes it the error of a dropped message, if there is one.
func (s *sender) answerFlushLocked(mark *queuedMessage) {
	mark.done <- s.flushErr
	s.flushErr = nil
}

// abandon withdraws the mark of a Flush call that has given up, and leaves its error to the next call.
func (m *flushMark) abandon() {
	s := m.sender
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.contains(&m.queuedMessage) {
		s.queue.remove(&m.queuedMessage)
	}
	select {
	case m.err = <-m.done:
	default:
	}
	s.flushErr = cmp.Or(s.flushErr, m.err)
}
