package broadcast

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/receipt"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A queuedMessage is one entry of the send queue: a message, or the mark of a Flush call.
type queuedMessage struct {
	sendQueueLinks
	record      []byte     // the encoded message; nil if only its frame is needed (retryInBackground)
	size        int        // the bytes reserved in the outboxLimit
	deadline    time.Time  // when Options.OutboxTimeout ends
	done        chan error // receives the result; nil for a message from Enqueue
	abandoned   bool       // its Publish call has stopped waiting, so drop it unless a send was tried
	alone       bool       // send it in its own frame, because its batch was too large
	finished    bool       // the result has been reported
	tried       bool       // a failed send may have reached subscribers, so no other message may reuse seq
	isFlushMark bool       // the entry is part of a flushMark, and is no message
	seq         uint64     // its sequence number, assigned when it is put in a frame

	span        telemetry.Publish // set only for a message from Enqueue
	payloadSize int               // for the span
	receipt     receipt.Func      // may be nil
}

// fromEnqueue reports whether no Publish call gets the message's result.
func (m *queuedMessage) fromEnqueue() bool { return m.done == nil }

func (s *sender) newQueuedMessage(record []byte) *queuedMessage {
	return &queuedMessage{record: record, size: len(record), deadline: time.Now().Add(s.bus.options.OutboxTimeout)}
}

// reserve checks that an encoded message fits in a frame, and reserves room for it in the send queue.
func (s *sender) reserve(record []byte) error {
	if len(record) > fitsAnywhere {
		if limit := s.largestRecord(); len(record) > limit {
			return fmt.Errorf("%w: %d bytes with headers, at most %d fit a frame on %q",
				ErrTooLarge, len(record), limit, s.topic)
		}
	}
	if !s.bus.outbox.reserve(len(record)) {
		return ErrOutboxFull
	}
	return nil
}

// maxBatchBytes limits how many bytes of messages are batched into one frame. A larger frame saves round trips, but it
// delays the frames behind it, and a handler that keeps one payload keeps the whole frame in memory.
const maxBatchBytes = 64 << 10

// takeBatch removes the next frame's messages from the queue, and assigns their sequence numbers. If no message is
// left, it releases s.busy and returns nil.
func (s *sender) takeBatch(batch []*queuedMessage) (_ []*queuedMessage, first uint64) {
	limit := min(maxBatchBytes, s.bus.frameLimit(s.topic)-frameOverhead(s.dataHeader))
	s.mu.Lock()
	defer s.mu.Unlock()
	size := 0
	for s.queue.first != nil {
		queued := s.queue.first
		if queued.isFlushMark {
			if len(batch) > 0 {
				break // Flush also waits for this batch
			}
			s.answerFlushLocked(queued)
			s.queue.remove(queued)
			continue
		}
		size += len(queued.record) + recordOverhead
		if len(batch) > 0 {
			full := size > limit || len(batch) == maxFrameRecords
			if full || queued.alone || batch[0].alone {
				break
			}
		}
		batch = append(batch, queued)
		queued.seq = s.sequence + uint64(len(batch))
		s.queue.remove(queued)
	}
	if len(batch) == 0 {
		s.clearBusyLocked()
		return nil, 0
	}
	first = s.sequence + 1
	s.sequence += uint64(len(batch))
	return batch, first
}

// dropIfAbandonedLocked removes a message from the queue and frees its room, if its Publish call has stopped waiting.
// A message stays if a send may have delivered it, because its sequence number is in use.
func (s *sender) dropIfAbandonedLocked(queued *queuedMessage) {
	if queued.abandoned && !queued.tried && s.queue.contains(queued) {
		s.queue.remove(queued)
		s.bus.outbox.release(1, queued.size)
	}
}

// outboxLimit enforces the limits of the send queue. It counts the messages of all topics that wait for the broker.
type outboxLimit struct {
	messages, bytes       atomic.Int64
	maxMessages, maxBytes int64
}

// reserve reserves room for one message of size bytes, and reports false if the send queue is full.
func (o *outboxLimit) reserve(size int) bool {
	messages := o.messages.Add(1)
	bytes := o.bytes.Add(int64(size))
	tooManyBytes := bytes > o.maxBytes && messages > 1 // an empty queue takes a message of any size
	if messages > o.maxMessages || tooManyBytes {
		o.release(1, size)
		return false
	}
	return true
}

func (o *outboxLimit) release(messages, size int) {
	o.messages.Add(-int64(messages))
	o.bytes.Add(-int64(size))
}

// A sendQueue holds the messages of one sender that wait for a frame, oldest first. It is a linked list, so that a
// Publish call that gives up removes its message in constant time. The sender's mutex guards it.
type sendQueue struct{ first, last *queuedMessage }

// sendQueueLinks are the neighbors of a message. Both are nil outside a sendQueue.
type sendQueueLinks struct{ previous, next *queuedMessage }

func (q *sendQueue) contains(queued *queuedMessage) bool {
	return queued.previous != nil || q.first == queued
}

func (q *sendQueue) pushBack(queued *queuedMessage) {
	q.link(q.last, queued)
	q.link(queued, nil)
}

func (q *sendQueue) pushFront(queued *queuedMessage) {
	q.link(queued, q.first)
	q.link(nil, queued)
}

func (q *sendQueue) remove(queued *queuedMessage) {
	q.link(queued.previous, queued.next)
	queued.sendQueueLinks = sendQueueLinks{}
}

// link makes two messages neighbors. nil stands for an end of the list.
func (q *sendQueue) link(earlier, later *queuedMessage) {
	if earlier == nil {
		q.first = later
	} else {
		earlier.next = later
	}
	if later == nil {
		q.last = earlier
	} else {
		later.previous = earlier
	}
}
