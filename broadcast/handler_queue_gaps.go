package broadcast

import (
	"cmp"
	"slices"
)

// maxGaps is how many gaps a queue holds before it merges adjacent gaps.
const maxGaps = 64

// A mergeTarget is the newest waiting gap of its reason, with no open gap behind it. One outage leaves a gap for each
// publisher, and a reload that has not begun covers them all. So later gaps merge into the target.
type mergeTarget struct {
	reason   Reason
	position uint64 // total number of items before the gap
}

// pushState queues a gap from the transport, and records whether the connection is down.
func (q *handlerQueue) pushState(gap Gap) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pushTrailing() // a closed gap must not follow an open one during the outage
	q.down = gap.Open
	if !gap.Open {
		if q.lostWhileDown && gap.Reason == Resumed {
			gap.Reason = Reconnect // the replay was complete, but the bus found another loss during the outage
		}
		q.lostWhileDown = false
	}
	q.appendGap(gap)
}

// pushGap queues a gap that the bus has detected. While the connection is down, the gap is queued as open, because a
// closed gap would mean that the connection is up. The gap that ends the outage then has MustFlush instead.
func (q *handlerQueue) pushGap(gap Gap) { q.pushLoss(gap, anyTime) }

// A lossTime says when the missing messages of a gap were sent.
type lossTime uint8

const (
	anyTime         lossTime = iota
	beforeReconnect          // so they would have arrived before every message that the gap can pass
)

// pushLoss is pushGap for a caller that may know when the missing messages were sent.
func (q *handlerQueue) pushLoss(gap Gap, sent lossTime) {
	q.mu.Lock()
	defer q.mu.Unlock()
	gap = q.openIfDown(gap)
	position, ok := q.targetOf(gap)
	if !ok {
		q.appendGap(gap)
		return
	}
	waiting := &q.at(int(position - q.popped)).gap
	*waiting = mergeGaps(*waiting, gap)
	if q.lastMessage > position && sent != beforeReconnect {
		repeated := Gap{Reason: gap.Reason, Topic: gap.Topic}
		q.trailing = mergeGaps(cmp.Or(q.trailing, repeated), repeated)
	}
}

// openIfDown makes a gap open while the connection is down, and records that loss for the end of the outage.
func (q *handlerQueue) openIfDown(gap Gap) Gap {
	if q.down {
		gap.Open = true
		q.lostWhileDown = true
	}
	return gap
}

// targetOf returns the position of the waiting gap into which a publisher's gap may merge. The gap must not pass a
// message of its publisher, because a handler gets it between that publisher's earlier and later messages.
func (q *handlerQueue) targetOf(gap Gap) (position uint64, ok bool) {
	if gap.Open || gap.Origin == "" {
		return 0, false
	}
	for _, target := range q.targets {
		if target.reason == gap.Reason && q.newest[gap.Origin] <= target.position {
			return target.position, true
		}
	}
	return 0, false
}

// merges reports whether the gaps of different publishers merge if they have this reason.
func (q *handlerQueue) merges(reason Reason) bool {
	switch reason {
	case SeqHole, NewOrigin, EpochChanged:
		return true
	case OriginLost:
		// With replay, a cache ignores the loss of a node that has only read, so it needs each Origin.
		return !q.replays
	default:
		return false
	}
}

// pushTrailing repeats the merged gaps that have passed a message, as one gap. Such a message may be older than the
// missing ones, and would overwrite the reloaded state. The gap is queued late, so that it covers many merges.
func (q *handlerQueue) pushTrailing() {
	if q.trailing.Reason == 0 {
		return
	}
	q.appendGap(q.trailing)
	q.trailing = Gap{}
	if last := len(q.marks) - 1; last >= 0 && q.marks[last].after == afterTrailing {
		q.marks[last].after = q.end()
	}
}

// appendGap adds a gap to the end of the queue. The caller holds q.mu.
func (q *handlerQueue) appendGap(gap Gap) {
	if q.closed {
		return
	}
	q.append(item{gap: gap})
	q.limitGaps()
	q.updateTargets()
}

// updateTargets records that the queue ends with a new gap.
func (q *handlerQueue) updateTargets() {
	last, position := q.at(q.count-1).gap, q.end()-1
	if last.Open {
		q.targets = nil
		return
	}
	q.targets = slices.DeleteFunc(q.targets, func(target mergeTarget) bool {
		absorbed := target.position >= position // by limitGaps
		return absorbed || target.reason == last.Reason
	})
	if q.merges(last.Reason) {
		q.targets = append(q.targets, mergeTarget{reason: last.Reason, position: position})
	}
}

// limitGaps merges the last gaps while the queue holds more than maxGaps. It never drops a gap.
func (q *handlerQueue) limitGaps() {
	for q.count-q.messages > maxGaps {
		last, before := q.at(q.count-1), q.at(q.count-2)
		if before.gap.Reason == 0 || !before.gap.Open && last.gap.Open {
			// A gap cannot merge with a message. A closed gap must not merge into an open gap, which would postpone the
			// subscriber's reload until the outage ends.
			return
		}
		before.gap = mergeGaps(before.gap, last.gap)
		*last = item{}
		q.count--
	}
}

// mergeGaps returns one gap that covers the losses of both gaps. The later gap decides whether the result is open.
func mergeGaps(earlier, later Gap) Gap {
	switch {
	case earlier.Open && !later.Open, earlier.Reason == Resumed:
		return later
	case later.Reason == Resumed:
		return earlier
	}
	merged := Gap{Reason: earlier.Reason, Open: later.Open, Topic: later.Topic}
	if earlier.Reason == OriginLost { // OriginLost is only a possible loss, so prefer the other reason
		merged.Reason = later.Reason
	}
	if earlier.Origin == later.Origin {
		merged.Origin = later.Origin
		merged.From = min(earlier.From, later.From)
		if earlier.To > 0 && later.To > 0 {
			merged.To = max(earlier.To, later.To)
		}
	}
	return merged
}
