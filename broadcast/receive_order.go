package broadcast

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// holdBack keeps a message until its predecessors arrive, or Options.ReorderWindow has passed.
func (r *receiver) holdBack(from *originState, m Message, now time.Time) {
	if !from.hold(m, now) {
		r.bus.counters.duplicates.Add(1)
		return
	}
	r.awaitReorder(r.bus.options.ReorderWindow)
}

// skipMissing stops waiting for a publisher's messages below number n. It reports the missing ranges as gaps, and
// delivers the held-back messages between them in order.
func (r *receiver) skipMissing(from *originState, n uint64) {
	for from.next < n {
		lowest, _, ok := from.lowestHeld()
		if !ok || lowest > n {
			lowest = n
		}
		if from.next < lowest {
			gap := Gap{Reason: SeqHole, Origin: from.origin}
			if from.isNew {
				gap.Reason = NewOrigin
			}
			gap.From, gap.To = from.skipTo(lowest)
			r.reportLoss(gap, r.lossTimeOf(from))
		}
		r.dispatchHeld(from)
	}
}

// dispatchHeld delivers the held-back messages whose predecessors have all been delivered or reported as lost.
func (r *receiver) dispatchHeld(from *originState) {
	from.isNew = false
	for {
		m, ok := from.takeNextHeld()
		if !ok {
			return
		}
		r.dispatch(from, m)
	}
}

// awaitReorder starts the timer that calls skipOverdue, unless that timer is running.
func (r *receiver) awaitReorder(window time.Duration) {
	if !r.reordering {
		r.reordering = true
		r.reorder.Reset(window)
	}
}

// skipOverdue reports the messages that are still missing after Options.ReorderWindow. It restarts the timer if other
// messages are missing.
func (r *receiver) skipOverdue() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reordering = false
	now := time.Now()
	var earliest time.Time
	for _, epochs := range r.origins {
		for _, from := range epochs {
			deadline, missing := r.skipOverdueOf(from, now)
			if missing && (earliest.IsZero() || deadline.Before(earliest)) {
				earliest = deadline
			}
		}
	}
	if !earliest.IsZero() {
		r.awaitReorder(max(earliest.Sub(now), time.Millisecond))
	}
}

// skipOverdueOf reports the overdue messages of one publisher. If more of its messages are missing, it returns when the
// wait for them ends.
func (r *receiver) skipOverdueOf(from *originState, now time.Time) (deadline time.Time, missing bool) {
	for {
		resume, at, ok := from.firstMissing(r.bus.options.ReorderWindow)
		if !ok || at.After(now) {
			return at, ok
		}
		r.skipMissing(from, resume)
	}
}

// A sequence tracks the sequence numbers of one publisher on one topic, to detect duplicates and losses. On an ordered
// transport, a skipped number proves a loss. On other transports, the later messages are held back until the missing
// message arrives or Options.ReorderWindow has passed.
type sequence struct {
	next        uint64                 // the lowest number that has neither arrived nor been reported as lost
	highest     uint64                 // the highest number that a heartbeat announced; relevant while next <= highest
	announcedAt time.Time              // when the heartbeat that announced highest arrived
	held        map[uint64]heldMessage // messages that arrived before their predecessors, by number
}

// A heldMessage has arrived before its predecessors.
type heldMessage struct {
	message Message
	arrived time.Time
}

// maxHeld limits the out-of-order messages that are held back for one publisher. Beyond the limit, the oldest missing
// messages are reported as lost before Options.ReorderWindow has passed.
const maxHeld = 1024

// A verdict says how a message's sequence number relates to the next expected number.
type verdict uint8

const (
	due       verdict = iota // the next expected message: deliver it
	duplicate                // already received, or reported as lost: drop it
	ahead                    // earlier messages are missing
)

// place classifies sequence number n, and advances the sequence if n is the next expected number.
func (s *sequence) place(n uint64) verdict {
	switch {
	case n == s.next:
		s.next++
		return due
	case n < s.next:
		return duplicate
	default:
		return ahead
	}
}

// skipTo treats the missing numbers below n as lost, and returns their range.
func (s *sequence) skipTo(n uint64) (from, to uint64) {
	from, to = s.next, n-1
	s.next = n
	return from, to
}

// hold stores a message that arrived before its predecessors. It reports false if the message is already stored.
func (s *sequence) hold(m Message, now time.Time) bool {
	if _, again := s.held[m.Seq]; again {
		return false
	}
	lists.Put(&s.held, m.Seq, heldMessage{message: m, arrived: now})
	return true
}

// takeNextHeld removes and returns the next expected message, if that message arrived early and was held back.
func (s *sequence) takeNextHeld() (Message, bool) {
	if len(s.held) == 0 {
		return Message{}, false
	}
	h, ok := s.held[s.next]
	if ok {
		delete(s.held, s.next)
		s.next++
	}
	return h.message, ok
}

// lowestHeld returns the lowest sequence number among the held-back messages, and when that message arrived.
func (s *sequence) lowestHeld() (number uint64, arrived time.Time, ok bool) {
	for n, h := range s.held {
		if !ok || n < number {
			number, arrived, ok = n, h.arrived, true
		}
	}
	return number, arrived, ok
}

// expect records that a heartbeat announced messages up to number last. It reports whether any of them are missing.
func (s *sequence) expect(last uint64, now time.Time) bool {
	if last < s.next {
		return false
	}
	if last > s.highest {
		s.highest = last
		s.announcedAt = now
	}
	return true
}

// firstMissing describes the first range of missing messages. resume is the number after the range. at is when to
// report the range as lost, and may be in the future. ok is false if no message is missing.
func (s *sequence) firstMissing(window time.Duration) (resume uint64, at time.Time, ok bool) {
	if number, arrived, holds := s.lowestHeld(); holds {
		return number, arrived.Add(window), true
	}
	if s.next <= s.highest {
		return s.highest + 1, s.announcedAt.Add(window), true
	}
	return 0, time.Time{}, false
}
