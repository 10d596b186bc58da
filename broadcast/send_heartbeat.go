package broadcast

import (
	"context"
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	// restBeats is how many heartbeats follow the last message on a topic that this bus does not subscribe to. The last
	// heartbeat has flagResting, which announces that the heartbeats stop.
	restBeats = 7
	// restInterval is the interval that a topic's final heartbeat announces, and the longest that receivers accept.
	// Older nodes ignore flagResting, and wait three such intervals before they consider the publisher lost.
	restInterval = time.Hour
	// greetAtOnce is the number of nodes on a topic below which all of them answer a new subscriber within one
	// Options.Heartbeat. Larger fleets spread their answers over a longer time: 1000 nodes that all answered each other
	// at once would cause a million deliveries.
	greetAtOnce = 64
)

// pulse is the heartbeat state of one topic, guarded by the lane's mutex. A timer triggers the heartbeats, so an idle
// topic needs no goroutine.
type pulse struct {
	timer     *time.Timer
	due       bool // send a heartbeat before the next frame
	beats     int  // how often the heartbeat interval has doubled
	idle      int  // heartbeats since the last message
	failures  int  // consecutive heartbeats that the broker did not accept
	skipped   int  // heartbeats that tick has skipped since the last one was sent
	owed      bool // a node may not know whether this bus subscribes: the node is new, or a heartbeat has failed
	number    byte // serial number of the last heartbeat that the broker accepted
	listens   int  // how many subscriptions this bus has on the topic
	announced bool // this bus has published or subscribed on the topic, so other nodes may know it
	dropped   bool // a message from Enqueue was dropped, and no heartbeat has shown subscribers the loss yet
}

// tick runs when the heartbeat timer fires.
func (l *lane) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.maySkipLocked() {
		l.skipped++
		l.scheduleLocked(0)
		return
	}
	l.due = !l.closed
	l.startLocked()
}

// maySkipLocked reports whether the messages that are being sent can replace a heartbeat. They carry the sequence
// number too, but only a heartbeat says whether this bus subscribes. So a busy lane sends the heartbeats that it owes,
// and at least as many as an idle lane, because a heartbeat can be lost.
func (l *lane) maySkipLocked() bool {
	needed := l.owed || l.skipped >= idleHeartbeats-1
	failing := l.sendErr.Load() != nil // a heartbeat would only delay the retries and timeouts of the messages
	return l.busy && (!needed || failing)
}

// scheduleLocked schedules the next heartbeat, with the base interval doubled beats times. The delay has jitter, so
// that nodes that started together do not send their heartbeats together.
func (l *lane) scheduleLocked(beats int) {
	if l.beats = beats; !l.closed {
		longest := l.intervalLocked()
		l.timer.Reset(longest - rand.N(longest/4))
	}
}

// intervalLocked returns the current heartbeat interval, without jitter.
func (l *lane) intervalLocked() time.Duration {
	return l.bus.options.Heartbeat * time.Duration(min(1<<min(max(l.beats, 0), 16), idleHeartbeats))
}

// retryLocked schedules the retry of a failed heartbeat. The first retries come quickly, because Bus.SendError keeps
// reporting the failure until a send succeeds.
//
// Without replay, the regular interval restarts at its minimum, because reconnecting nodes may miss a heartbeat. With
// replay, one accepted heartbeat reaches every node, so the interval stays. Resetting it would end each outage with a
// burst of heartbeats from every node to every node, just when the broker has a backlog.
func (l *lane) retryLocked() {
	l.idle = 0
	l.owed = true
	l.failures++
	if l.bus.capabilities.Replay {
		l.beats = max(l.beats-1, 0)
	} else {
		l.beats = 0
	}
	if !l.closed {
		backoff := background.Backoff{Min: l.bus.options.Heartbeat / 16, Max: l.bus.options.Heartbeat}
		l.timer.Reset(background.Jitter(backoff.After(l.failures)))
	}
}

// reconnected retries a failed heartbeat at once, because the connection to the broker is up again.
func (l *lane) reconnected() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failures > 0 && !l.closed {
		l.failures, l.due = 0, true
		l.startLocked()
	}
}

// news records that a frame of messages is finished. It resets the heartbeat interval to its minimum, so that
// subscribers soon notice if that frame was lost.
func (l *lane) news() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.settled = time.Now()
	l.idle = 0
	if l.beats != 0 {
		l.scheduleLocked(0)
	}
}

// greet brings the next heartbeat forward, so that a new subscriber soon learns of this node. nodes is the number of
// known nodes on the topic: a larger fleet answers more slowly.
func (l *lane) greet(nodes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.owed = true
	// After a failed heartbeat, keep the timer of its retry, which fires sooner.
	if soon := bits.Len(uint(nodes / greetAtOnce)); l.beats > soon && l.failures == 0 {
		l.scheduleLocked(soon)
	}
}

// setListening records that a subscription was added (1) or removed (-1). The first subscription and the removal of the
// last trigger a heartbeat at once, even while messages are being sent. Other nodes update Presence from it.
func (l *lane) setListening(change int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.listens > 0
	l.listens += change
	if before != (l.listens > 0) && !l.closed {
		l.beats, l.due = -1, true
		l.startLocked()
	}
}

// sendHeartbeat sends the topic's highest sequence number, if a heartbeat is due or the bus is closing (leaving). It
// schedules the next heartbeat unless the topic is unused. The caller must have exclusive use of the lane.
func (l *lane) sendHeartbeat(ctx context.Context, leaving bool) {
	l.mu.Lock()
	due := l.due
	l.due, l.announced = false, l.announced || l.listens > 0 || l.sequence > 0
	if !l.announced {
		l.beats = restBeats // nonzero, so that lane.news starts the heartbeat timer after the next message
	}
	if !due && !leaving || !l.announced {
		l.mu.Unlock()
		return
	}
	l.owed, l.skipped = false, 0
	l.beats++
	l.idle++
	number, last, interval := nextBeat(l.number), l.sequence, l.intervalLocked()
	flags := number << beatShift
	switch {
	case leaving:
		flags |= flagLeaving
	case l.listens > 0:
		flags |= flagListening
	case last == 0 || l.idle >= restBeats:
		flags, interval = flags|flagResting, restInterval
	}
	l.mu.Unlock()

	frame := append(make([]byte, 0, len(l.heartbeatLead)+24), l.heartbeatLead...)
	frame = binary.AppendUvarint(append(frame, flags), last)
	frame = binary.AppendUvarint(frame, uint64(interval/time.Millisecond))
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	err := l.send(ctx, Frame{Topic: l.topic, Data: l.seal(frame), Control: true})

	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.number, l.dropped, l.failures = number, false, 0
	}
	switch {
	case err != nil && retryable(err):
		l.retryLocked()
	// The broker rejects the topic. Keep trying only while this bus subscribes to it, or subscribers have yet to learn
	// of a dropped message. Otherwise the heartbeats stop as on any unused topic.
	case err != nil && (l.listens > 0 || l.dropped):
		l.idle = 0
		l.scheduleLocked(0)
	case flags&flagResting == 0:
		l.scheduleLocked(max(l.beats, 0))
	default:
		l.timer.Stop()
		l.beats = restBeats // nonzero, so that lane.news restarts the heartbeat timer after the next message
	}
}

// nextBeat returns the serial number of the heartbeat after n. The numbers cycle from 1 to 15. Older releases do not
// number their heartbeats, and send 0.
func nextBeat(n byte) byte { return n%15 + 1 }
