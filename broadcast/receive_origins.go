package broadcast

import (
	"maps"
	"slices"
	"time"
)

// An originID identifies one run of a publisher.
type originID struct {
	origin string
	epoch  uint64
}

// An originState is the receiver's state for one run of a publisher.
type originState struct {
	sequence
	originID
	firstFrame    time.Time     // when its first frame arrived
	lastFrame     time.Time     // when its last frame arrived
	sentBefore    time.Time     // the messages that precede its last frame were sent before this time
	interval      time.Duration // the longest time until its next heartbeat, as it announced
	serial        byte          // serial number of its last heartbeat; 0 if unknown
	lastHeartbeat time.Time     // when its last heartbeat arrived
	resting       bool          // the publisher has announced that it stops its heartbeats
	timedOut      bool          // the publisher's heartbeats stopped without an announcement
	subscribed    bool          // the publisher also subscribes to the topic
	left          bool          // the publisher has closed its bus, or has restarted with another epoch
	isNew         bool          // the publisher is newly seen, so its missing earlier messages are a NewOrigin gap
}

// originOf returns the state of a frame's publisher, and creates that state at the publisher's first frame.
func (r *receiver) originOf(f *frame, now time.Time) *originState {
	epochs := r.origins[string(f.origin)]
	for _, from := range epochs {
		if from.epoch == f.epoch {
			return from
		}
	}
	id := originID{string(f.origin), f.epoch}
	from := r.dormant[id]
	if from != nil {
		delete(r.dormant, id)
		// Treat the returning publisher's next heartbeat as a new subscription, so that this node soon sends its own
		// heartbeat and the publisher learns of it.
		from.subscribed = false
	} else {
		from = r.newOrigin(id, f, now)
	}
	r.origins[id.origin] = append(epochs, from)
	return from
}

// newOrigin returns the state of a publisher whose first frame is f. It reports a gap if that publisher has restarted.
func (r *receiver) newOrigin(id originID, f *frame, now time.Time) *originState {
	restarted := false
	for _, old := range r.origins[id.origin] {
		if !old.left && !old.resting {
			// The publisher has restarted without closing, so its last messages may be lost. This gap also covers the
			// messages that the new run sent before this frame.
			r.reportGap(Gap{Reason: EpochChanged, Origin: id.origin})
			old.left = true
			restarted = true
		}
	}
	from := &originState{
		sequence:   sequence{next: 1},
		originID:   id,
		firstFrame: now,
		interval:   idleHeartbeats * r.bus.options.Heartbeat,
		isNew:      !restarted,
	}
	// The publisher's earlier messages need no further gap in two cases. The EpochChanged gap covers them, and they
	// cannot arrive late. Or they are older than every subscription.
	covered := restarted && r.bus.capabilities.Ordered
	if covered || r.subscribedWithin(f.idle, now) {
		from.next = max(f.first, f.last+1)
	}
	return from
}

// subscribedWithin reports whether all subscriptions began less than period ago. Another node measured period, so the
// comparison allows for a clock that runs 0.1 % fast.
func (r *receiver) subscribedWithin(period time.Duration, now time.Time) bool {
	return len(r.subscriptions) > 0 && max(now.Sub(r.subscriptions[0].since), 0) < period-period/1000
}

// forgetSilent removes the publishers that have sent nothing for too long, and reports OriginLost if their last
// messages may be lost. Time without a connection does not count: no frame can arrive then, and the publishers'
// sequence numbers are needed to recognize duplicates in a replay.
func (r *receiver) forgetSilent() {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return
	}
	for name, epochs := range r.origins {
		r.origins[name] = slices.DeleteFunc(epochs, func(from *originState) bool {
			limit := r.silenceLimit(from)
			silent := now.Sub(from.lastFrame) >= limit && now.Sub(r.upSince) >= limit
			if silent {
				r.retire(from)
			}
			return silent
		})
		if len(r.origins[name]) == 0 {
			delete(r.origins, name)
		}
	}
}

// retire handles a publisher that has become silent. Unless the publisher has left for good, it may return.
func (r *receiver) retire(from *originState) {
	from.timedOut = !from.left && !from.resting
	hasPublished := from.next > 1
	if from.timedOut && hasPublished && r.mayHaveLostEnd(from) {
		r.reportGap(Gap{Reason: OriginLost, Origin: from.origin, From: from.next})
	}
	if !from.left {
		r.keepDormant(from)
	}
}

// silenceLimit returns how long a publisher may send nothing before it counts as gone.
func (r *receiver) silenceLimit(from *originState) time.Duration {
	return max(3*from.interval, 10*r.bus.options.Heartbeat)
}

// mayHaveLostEnd reports whether the last messages of a vanished publisher may be lost. They may if the transport can
// lose frames silently, or if this node has reconnected since the publisher's last frame. A reconnect can mean a
// failover: the new server may lack those messages, or the publisher may have sent them to the old server. Only a later
// frame of the publisher would reveal that loss.
func (r *receiver) mayHaveLostEnd(from *originState) bool {
	return !r.bus.Capabilities().Signals || from.lastFrame.Before(r.upSince)
}

// maxDormant limits how many inactive publishers a topic remembers. A forgotten publisher that returns counts as new,
// which may cause a NewOrigin gap.
const maxDormant = 1024

// keepDormant saves an inactive publisher's sequence number, so that its return causes no NewOrigin gap. If the table
// is full, keepDormant evicts the publisher that has been inactive longest.
func (r *receiver) keepDormant(from *originState) {
	if len(r.dormant) >= maxDormant {
		byLastFrame := func(a, b *originState) int { return a.lastFrame.Compare(b.lastFrame) }
		oldest := slices.MinFunc(slices.Collect(maps.Values(r.dormant)), byLastFrame)
		delete(r.dormant, oldest.originID)
	}
	r.dormant[from.originID] = from
}
