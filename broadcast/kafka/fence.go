package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

var (
	errDown      = errors.New("the topic is not being read: the connection is down, or the node is catching up")
	errRecreated = errors.New("the topic was recreated")
	errMoved     = errors.New("the position was reset")
)

// maxEpochs is how many Kafka leader epochs a listener records between two fences. If the list is full, the fence
// cannot check every epoch for log truncation, so it tells the receiver that records were lost.
const maxEpochs = 8

// fencing holds the fields of a listener that only Fence needs.
type fencing struct {
	leader leadership // the cached partition leader; only the running Fence call uses it

	// The subscriber's lock guards these fields.
	epochs   []epochEnd              // how far the listener has read in each leader epoch since the last fence
	progress background.Signal       // wakes the Fence call that waits for the listener to advance
	abort    context.CancelCauseFunc // cancels the latest Fence call; nil before the first call
}

// epochEnd records that the listener has read up to the offset next, exclusive, in a leader epoch.
type epochEnd struct {
	epoch int32
	next  int64
}

// Fence implements [broadcast.Fencer]. It asks the partition's leader for the high watermark, and waits until the
// listener has read up to that offset.
func (t *transport) Fence(ctx context.Context, topic string) error {
	s, name := t.subscriber, t.options.TopicName(topic)
	ctx, abort := background.WithCancelCause(ctx)
	defer abort(nil)
	s.mu.Lock()
	l := s.listeners[name]
	if l == nil {
		s.mu.Unlock()
		return broadcast.ErrClosed
	}
	l.abort = abort
	s.mu.Unlock()

	err := errMoved
	for errors.Is(err, errMoved) {
		err = l.fence(ctx)
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = background.Cause(ctx)
	}
	return t.rejection(fmt.Errorf("kafka: fence on topic %s: %w", name, err))
}

// steady calls do under the subscriber's lock, so that the polling goroutine cannot change the listener meanwhile. It
// fails instead if the listener is closed or disconnected, or if its read offset was reset since the snapshot in
// before.
func (l *listener) steady(before standing, do func() error) error {
	l.subscriber.mu.Lock()
	defer l.subscriber.mu.Unlock()
	switch {
	case l.subscriber.listeners[l.topic] != l:
		return broadcast.ErrClosed
	case l.down:
		return errDown
	case l.moves.Load() != before.moves:
		return errMoved
	}
	return do()
}

// fence makes one attempt at Fence. It returns errMoved if the listener's position was reset, and the caller retries.
func (l *listener) fence(ctx context.Context) error {
	before := l.standing()
	if err := l.steady(before, func() error { return nil }); err != nil {
		return err
	}
	client := l.subscriber.transport.sender.client // in the consumer client, the request would queue behind a long poll
	end, err := l.leader.highWatermark(ctx, client, l.topic, before.next)
	if err != nil {
		return err
	}
	var epochs []epochEnd
	for reached := false; ; {
		if err := l.steady(before, func() error {
			reached, epochs = l.next.Load() >= end, slices.Clone(l.epochs)
			return l.checkLog(end, before)
		}); err != nil {
			return err
		}
		if reached {
			break
		}
		if err := background.Wait(ctx, l.progress); err != nil {
			return err
		}
	}
	intact := len(epochs) < maxEpochs
	for _, read := range epochs {
		if intact && read.epoch != l.leader.epoch {
			if intact, err = l.leader.retains(ctx, client, l.topic, read); err != nil {
				return err
			}
		}
	}
	return l.steady(before, func() error {
		if !intact {
			l.lose() // the log was truncated and has grown again, so the listener has skipped records
		}
		l.epochs = l.epochs[:0]
		l.readUpTo(l.leader.epoch, l.next.Load())
		return nil
	})
}

// checkLog fails if the topic was recreated, or if the log was truncated below the listener's position. end is the
// leader's high watermark.
func (l *listener) checkLog(end int64, before standing) error {
	switch {
	case l.isOther(l.leader.id):
		l.subscriber.amiss.Give()
		return errRecreated
	case end < before.next: // report the truncation at once: new records could refill the log and hide it
		l.lose()
		l.moveTo(end)
		l.subscriber.wake(nil)
		return errMoved
	}
	return nil
}

// readUpTo records how far the listener has read in a leader epoch, so that the next fence can check for log
// truncation. It ignores the epoch -1, which comes from brokers without leader epochs.
func (f *fencing) readUpTo(epoch int32, next int64) {
	switch last := len(f.epochs) - 1; {
	case epoch < 0:
	case last >= 0 && f.epochs[last].epoch == epoch:
		f.epochs[last].next = next
	case len(f.epochs) < maxEpochs:
		f.epochs = append(f.epochs, epochEnd{epoch, next})
	}
}

// interrupt cancels the running Fence call, if there is one.
func (f *fencing) interrupt(cause error) {
	if f.abort != nil {
		f.abort(cause)
	}
}
