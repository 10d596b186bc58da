package broadcast

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
)

// This file follows a frame from the transport to the handlers' queues, in call order:
//
//	Frame → receiveData → receiveRecord → decode → dispatch → push → (handler queue)
//
// The gaps take the same queues, through Gap and reportGap. handler.go continues on each subscription's goroutine.

// Frame implements [Receiver].
func (r *receiver) Frame(data []byte) {
	if isPlain(data) {
		if wanted := r.dispatchPlain(data); !wanted {
			r.refuse(errForeign)
		}
		return
	}
	f, err := parseFrame(data)
	if err == nil {
		err = r.check(&f, len(data))
	}
	if err != nil {
		r.refuse(err)
		return
	}
	r.bus.counters.framesReceived.Add(1)
	own := r.bus.isOwn(f.origin, f.epoch)
	now := time.Now()

	r.mu.Lock()
	defer r.mu.Unlock()
	if own && r.receiveOwn == 0 {
		return
	}
	from := r.originOf(&f, now)
	from.lastFrame = now
	from.sentBefore = now.Add(-f.idle)
	if f.kind == kindData {
		r.receiveData(from, &f, now)
		return
	}
	if !own {
		r.detectOutage(from, f.serial(), now)
	}
	r.receiveHeartbeat(from, f.heartbeat, now)
}

// check returns why a well-formed frame of size bytes is not for this receiver, or nil.
func (r *receiver) check(f *frame, size int) error {
	database := r.bus.capabilities.database
	otherDatabase := f.database != database && f.database != 0 && database != 0
	if string(f.topic) != r.topic || otherDatabase {
		return errMisrouted
	}
	if size > r.bus.options.MaxFrameBytes {
		return errCorrupted
	}
	return nil
}

// refuse counts a frame that cannot be used. A damaged or newer frame of this library may have carried messages, so
// refuse also reports a gap. A frame of another program, topic or database causes no gap.
func (r *receiver) refuse(err error) {
	r.bus.counters.refused(err)
	if errors.Is(err, errForeign) || errors.Is(err, errMisrouted) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reportGap(Gap{Reason: Unreadable})
}

// receiveData handles the messages of a frame.
func (r *receiver) receiveData(from *originState, f *frame, now time.Time) {
	from.resting = false
	for seq := f.first; seq < f.first+uint64(f.count); seq++ {
		record, err := f.next()
		if err != nil {
			r.reportGap(Gap{Reason: Unreadable, Origin: from.origin})
			r.bus.counters.refused(err)
			return
		}
		r.receiveRecord(from, seq, record, now)
	}
}

// receiveRecord handles one encoded message. It drops a duplicate, and delivers the next expected message. If earlier
// messages are missing, an ordered transport has lost them, so receiveRecord reports a gap first. On other transports
// it holds the message back until they arrive.
func (r *receiver) receiveRecord(from *originState, seq uint64, record []byte, now time.Time) {
	verdict := from.place(seq)
	if verdict == ahead && r.bus.capabilities.Ordered {
		r.skipMissing(from, seq)
		verdict = from.place(seq)
	} else if verdict == ahead && seq-from.next >= maxHeld {
		r.skipMissing(from, seq-maxHeld+1)
		verdict = from.place(seq)
	}
	switch verdict {
	case duplicate:
		r.bus.counters.duplicates.Add(1)
	case due:
		if m, ok := r.decode(from, seq, record); ok {
			r.dispatch(from, m)
		}
		r.dispatchHeld(from)
	case ahead:
		// An unreadable message counts as still missing.
		if m, ok := r.decode(from, seq, record); ok {
			r.holdBack(from, m, now)
		}
	}
}

// decode returns the message in a record. If the record is unreadable, decode reports a gap and returns false.
func (r *receiver) decode(from *originState, seq uint64, record []byte) (Message, bool) {
	m := Message{Origin: from.origin, Epoch: from.epoch, Seq: seq, Topic: r.topic}
	if err := parseRecord(record, &m, &r.names); err != nil {
		r.bus.counters.refused(err)
		r.reportGap(Gap{Reason: Unreadable, Origin: from.origin, From: seq, To: seq})
		return m, false
	}
	return m, true
}

// dispatch queues a message for each subscription that wants it.
func (r *receiver) dispatch(from *originState, m Message) {
	own := from.epoch == r.bus.epoch && from.origin == r.bus.options.Origin
	for _, s := range r.subscriptions {
		if own && !s.receiveOwn {
			continue
		}
		r.push(s, m)
	}
}

// push queues a message for one subscription, and counts an overflow.
func (r *receiver) push(s *Subscription, m Message) {
	switch s.queue.pushMessage(m) {
	case overflowed:
		r.bus.countGap(r.topic, Overflow)
		r.bus.counters.overflowed.Add(1)
	case dropped:
		r.bus.counters.overflowed.Add(1)
	}
}

// Gap implements [Receiver]. It records the state of the connection, and queues the gap for all subscriptions.
func (r *receiver) Gap(gap Gap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down && !gap.Open {
		r.reconnected = time.Now()
	}
	r.down = gap.Open
	if gap.Open {
		r.failRoundsLocked(buserr.ErrLinkDown)
	} else {
		r.upSince = time.Now()
		if s, ok := r.bus.senders.Load(r.topic); ok {
			s.(*sender).reconnected()
		}
	}
	if gap.MustFlush() {
		r.flushed = r.upSince
	}
	gap.Topic = r.topic
	r.bus.countGap(r.topic, gap.Reason)
	for _, s := range r.subscriptions {
		s.live.Store(!gap.Open)
		s.queue.pushState(gap)
	}
}

// reportGap queues a gap that the receiver has detected for the subscriptions, in order with the messages.
func (r *receiver) reportGap(gap Gap) { r.reportLoss(gap, anyTime) }

// reportLoss is reportGap for a caller that may know when the missing messages were sent.
func (r *receiver) reportLoss(gap Gap, sent lossTime) {
	gap.Topic = r.topic
	r.bus.countGap(r.topic, gap.Reason)
	own := gap.Origin == r.bus.options.Origin
	for _, s := range r.subscriptions {
		if !own || s.receiveOwn {
			s.queue.pushLoss(gap, sent)
		}
	}
}

// lossTimeOf says when a publisher sent the messages that are missing before its last frame. A reconnect separates
// older messages from newer ones only if the transport delivers no older message after it. A transport without Signals
// may do that even without Replay: gossip repairs recent losses after a partition.
func (r *receiver) lossTimeOf(from *originState) lossTime {
	can := r.bus.Capabilities()
	reconnectSeparates := can.Ordered && can.Signals && !can.Replay
	if reconnectSeparates && from.sentBefore.Before(r.reconnected) {
		return beforeReconnect
	}
	return anyTime
}
