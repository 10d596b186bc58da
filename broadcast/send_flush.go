package broadcast

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Flush waits until every message that was enqueued before the call has been sent or dropped. It returns an error if
// ctx ends first, or if an enqueued message was dropped since the last Flush that did not give up.
func (b *Bus) Flush(ctx context.Context) error {
	var marks []*flushMark
	for _, l := range b.lanes.Range {
		if mark := l.(*lane).flush(); mark != nil {
			marks = append(marks, mark)
		}
	}
	var failures []error
	for _, mark := range marks {
		select {
		case mark.failure = <-mark.done:
			failures = append(failures, mark.failure)
		case <-ctx.Done():
			for _, mark := range marks {
				mark.abandon()
			}
			return fmt.Errorf("broadcast: messages are still waiting for the broker: %w", background.Cause(ctx))
		}
	}
	return errors.Join(failures...)
}

// A flushMark is the place of one Flush call in a lane's queue.
type flushMark struct {
	outgoing // done receives the error of a dropped enqueued message, or nil, once all earlier messages are finished
	lane     *lane
	failure  error // what Flush has received from done
}

// flush appends a mark to the queue. It returns nil if there is nothing to wait for or to report.
func (l *lane) flush() *flushMark {
	l.mu.Lock()
	defer l.mu.Unlock()
	mark := &flushMark{outgoing: outgoing{done: make(chan error, 1)}, lane: l}
	switch {
	case l.busy: // the sending goroutine answers mark after the messages before it
		l.queue.pushBack(&mark.outgoing)
	case l.failure != nil:
		mark.done <- l.failure
		l.failure = nil
	default:
		return nil
	}
	return mark
}

// abandon withdraws the mark of a Flush call that has given up, and leaves its error to the next call.
func (m *flushMark) abandon() {
	l := m.lane
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queue.contains(&m.outgoing) {
		l.queue.remove(&m.outgoing)
	}
	select {
	case m.failure = <-m.done:
	default:
	}
	if l.failure == nil {
		l.failure = m.failure
	}
}
