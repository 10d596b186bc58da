package broadcast

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/receipt"
	"github.com/go-nearcache/nearcache/telemetry"
)

// outgoing is one message in the send queue. An entry without a record is a marker that Flush waits for.
type outgoing struct {
	backlogLinks
	record   []byte
	size     int
	deadline time.Time
	done     chan error // receives the result; nil for a message from Enqueue
	gone     bool       // its Publish call has stopped waiting, so drop it unless a send was tried
	alone    bool       // send it in its own frame, because its batch was too large
	finished bool       // the result has been reported
	tried    bool       // a failed send may have reached subscribers, so no other message may reuse seq
	seq      uint64     // its sequence number, assigned when it is put in a frame

	span    telemetry.Publish // set only for a message from Enqueue
	payload int               // size of the payload, for the span
	receipt receipt.Func      // may be nil
}

func (l *lane) outgoing(record []byte) *outgoing {
	return &outgoing{record: record, size: len(record), deadline: time.Now().Add(l.bus.options.OutboxTimeout)}
}

// admit checks that an encoded message fits in a frame, and reserves room for it in the send queue.
func (l *lane) admit(record []byte) error {
	if len(record) > fitsAnywhere {
		if limit := l.largestRecord(); len(record) > limit {
			return fmt.Errorf("%w: %d bytes with headers, at most %d fit a frame on %q", ErrTooLarge, len(record), limit, l.topic)
		}
	}
	if !l.bus.outbox.reserve(len(record)) {
		return ErrOutboxFull
	}
	return nil
}

// packBytes limits how many bytes of messages are batched into one frame. A larger frame saves round trips, but it
// delays the frames behind it, and a handler that keeps one payload keeps the whole frame in memory.
const packBytes = 64 << 10

// take removes the next frame's messages from the queue, and assigns their sequence numbers. If no message is left, it
// releases the lane and returns nil.
func (l *lane) take(batch []*outgoing) (_ []*outgoing, first uint64) {
	limit := min(packBytes, l.bus.frameLimit(l.topic)-frameOverhead(l.dataLead))
	l.mu.Lock()
	defer l.mu.Unlock()
	size := 0
	for l.queue.first != nil {
		o := l.queue.first
		if o.record == nil { // no message, but a waiting Flush call: answer it after all earlier messages
			if len(batch) > 0 {
				break
			}
			o.done <- l.failure
			l.failure = nil
			l.queue.remove(o)
			continue
		}
		size += len(o.record) + recordOverhead
		if len(batch) > 0 && (size > limit || len(batch) == maxFrameRecords || o.alone || batch[0].alone) {
			break
		}
		batch = append(batch, o)
		o.seq = l.sequence + uint64(len(batch))
		l.queue.remove(o)
	}
	if len(batch) == 0 {
		l.busy = false
		l.startLocked() // a heartbeat may have become due meanwhile
		l.quietLocked()
		return nil, 0
	}
	first = l.sequence + 1
	l.sequence += uint64(len(batch))
	return batch, first
}

// dropIfAbandonedLocked removes a message from the queue and frees its room, if its Publish call has stopped waiting.
// A message stays if a send may have delivered it, because its sequence number is in use.
func (l *lane) dropIfAbandonedLocked(o *outgoing) {
	if o.gone && !o.tried && l.queue.contains(o) {
		l.queue.remove(o)
		l.bus.outbox.release(1, o.size)
	}
}

// outbox enforces the limits of the send queue. It counts the messages of all topics that wait for the broker.
type outbox struct {
	messages, bytes       atomic.Int64
	maxMessages, maxBytes int64
}

// reserve reserves room for one message of size bytes, and reports false if the send queue is full.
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

// A backlog holds the messages of one lane that wait for a frame, oldest first. It is a linked list, so that a Publish
// call that gives up removes its message in constant time. The lane's mutex guards it.
type backlog struct{ first, last *outgoing }

// backlogLinks are the neighbors of a message. Both are nil outside a backlog.
type backlogLinks struct{ previous, next *outgoing }

func (b *backlog) contains(o *outgoing) bool { return o.previous != nil || b.first == o }

func (b *backlog) pushBack(o *outgoing) {
	b.link(b.last, o)
	b.link(o, nil)
}

func (b *backlog) pushFront(o *outgoing) {
	b.link(o, b.first)
	b.link(nil, o)
}

func (b *backlog) remove(o *outgoing) {
	b.link(o.previous, o.next)
	o.backlogLinks = backlogLinks{}
}

// link makes two messages neighbors. nil stands for an end of the list.
func (b *backlog) link(earlier, later *outgoing) {
	if earlier == nil {
		b.first = later
	} else {
		earlier.next = later
	}
	if later == nil {
		b.last = earlier
	} else {
		later.previous = earlier
	}
}
