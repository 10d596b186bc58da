package broadcast

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
)

// Frame implements [Receiver].
func (r *receiver) Frame(data []byte) {
	if isPlain(data) {
		if wanted := r.dispatchPlain(data); !wanted {
			r.refuse(errForeign)
		}
		return
	}
	f, err := parseFrame(data)
	switch database := r.bus.capabilities.database; {
	case err != nil:
	case string(f.topic) != r.topic, f.database != database && f.database != 0 && database != 0:
		err = errMisrouted
	case len(data) > r.bus.options.MaxFrameBytes:
		err = errCorrupted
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
	if f.kind == kindHeartbeat {
		if !own {
			r.detectOutage(from, &f, now)
		}
		r.receiveHeartbeat(from, &f, now)
		return
	}
	from.resting = false
	for n := f.first; n < f.first+uint64(f.count); n++ {
		record, err := f.next()
		if err != nil {
			r.reportGap(Gap{Reason: Unreadable, Origin: from.origin})
			r.bus.counters.refused(err)
			return
		}
		r.receiveRecord(from, n, record, now)
	}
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

// receiveRecord handles message number n of a publisher. It drops a duplicate, and delivers the next expected message.
// If earlier messages are missing, an ordered transport has lost them, so receiveRecord reports a gap first. On other
// transports it holds the message back until they arrive.
func (r *receiver) receiveRecord(from *originState, n uint64, record []byte, now time.Time) {
	verdict := from.place(n)
	if verdict == ahead && r.bus.capabilities.Ordered {
		r.skipMissing(from, n)
		verdict = from.place(n)
	} else if verdict == ahead && n-from.next >= maxHeld {
		r.skipMissing(from, n-maxHeld+1)
		verdict = from.place(n)
	}
	switch verdict {
	case duplicate:
		r.bus.counters.duplicates.Add(1)
	case due:
		if m, ok := r.decode(from, n, record); ok {
			r.dispatch(from, m)
		}
		r.dispatchHeld(from)
	case ahead:
		m, ok := r.decode(from, n, record)
		if !ok {
			return // treat the unreadable message as still missing
		}
		if !from.hold(m, now) {
			r.bus.counters.duplicates.Add(1)
			return
		}
		r.awaitReorder(r.bus.options.ReorderWindow)
	}
}

func (r *receiver) decode(from *originState, n uint64, record []byte) (Message, bool) {
	m := Message{Origin: from.origin, Epoch: from.epoch, Seq: n, Topic: r.topic}
	if err := parseRecord(record, &m, &r.names); err != nil {
		r.bus.counters.refused(err)
		r.reportGap(Gap{Reason: Unreadable, Origin: from.origin, From: n, To: n})
		return m, false
	}
	return m, true
}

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
		fallthrough
	case dropped:
		r.bus.counters.overflowed.Add(1)
	}
}

// Gap implements [Receiver].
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
	can := r.bus.capabilities
	reconnectSeparates := can.Ordered && can.Signals && !can.Replay
	if reconnectSeparates && from.sentBefore.Before(r.reconnected) {
		return beforeReconnect
	}
	return anyTime
}
