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
	// restBeats is how many heartbeats follow the last message on a topic without a subscription. The last one announces the rest.
	restBeats = 7
	// restInterval is the longest interval that a heartbeat can announce. Nodes that do not know flagResting wait three times as long.
	restInterval = time.Hour
	// greetAtOnce is how many nodes on a topic answer a newcomer within one heartbeat. More take longer: 1000 nodes that all
	// answered each other at once would be a million messages.
	greetAtOnce = 64
)

// pulse is the heartbeat state of a lane, guarded by the lane's mutex. A timer drives it, so an idle topic has no goroutine.
type pulse struct {
	timer     *time.Timer
	due       bool // the runner sends a heartbeat before the next frame
	beats     int  // how often the interval has doubled
	idle      int  // heartbeats since the last message
	failures  int  // consecutive heartbeats that the broker did not accept
	number    byte // of the last heartbeat that the broker accepted
	listens   int  // subscriptions on the topic
	announced bool // other nodes may have heard of this origin on the topic
	dropped   bool // subscribers have yet to hear of an enqueued message that was not delivered
}

// tick is called by the timer. A busy lane needs no heartbeat, because its messages carry the sequence number.
func (l *lane) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy {
		l.scheduleLocked(0)
		return
	}
	l.due = !l.closed
	l.startLocked()
}

// scheduleLocked sets the timer. The delay is random, so that a fleet that was started at once does not beat at once.
func (l *lane) scheduleLocked(beats int) {
	if l.beats = beats; !l.closed {
		longest := l.intervalLocked()
		l.timer.Reset(longest - rand.N(longest/4))
	}
}

// intervalLocked is the longest time until the next heartbeat.
func (l *lane) intervalLocked() time.Duration {
	return l.bus.options.Heartbeat * time.Duration(min(1<<min(max(l.beats, 0), 16), idleHeartbeats))
}

// retryLocked schedules a failed heartbeat again. The first retries are quick, because SendError lasts until one works.
//
// With replay, one accepted heartbeat reaches everybody, so the interval stays. Otherwise each outage would end with a
// series of heartbeats from every node to every node, just when the broker has a backlog.
func (l *lane) retryLocked() {
	l.idle = 0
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

// reconnected repeats a failed heartbeat at once.
func (l *lane) reconnected() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failures > 0 && !l.closed {
		l.failures, l.due = 0, true
		l.startLocked()
	}
}

// news makes the heartbeat quick again after a message.
func (l *lane) news() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.settled = time.Now()
	l.idle = 0
	if l.beats != 0 {
		l.scheduleLocked(0)
	}
}

// greet makes this node known soon to one that has just come.
func (l *lane) greet(nodes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if soon := bits.Len(uint(nodes / greetAtOnce)); l.beats > soon && l.failures == 0 { // a retry comes sooner
		l.scheduleLocked(soon)
	}
}

// setListening notes that a subscription came (1) or went (-1). The first and the last one are announced at once, even on a busy lane.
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

// sendHeartbeat announces the highest number that has been given out, if a heartbeat is due or the bus is leaving. It schedules the
// next one unless the topic is unused. The caller has the lane to itself.
func (l *lane) sendHeartbeat(ctx context.Context, leaving bool) {
	l.mu.Lock()
	due := l.due
	l.due, l.announced = false, l.announced || l.listens > 0 || l.sequence > 0
	if !l.announced {
		l.beats = restBeats // the next message sets the timer
	}
	if !due && !leaving || !l.announced {
		l.mu.Unlock()
		return
	}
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
	case err != nil && (l.listens > 0 || l.dropped): // a refused topic that nobody uses comes to rest like any other
		l.idle = 0
		l.scheduleLocked(0)
	case flags&flagResting == 0:
		l.scheduleLocked(max(l.beats, 0))
	default:
		l.timer.Stop()
		l.beats = restBeats // not 0, so that the next message sets the timer
	}
}

// nextBeat returns the number of the heartbeat after n. Numbers run from 1 to 15; released nodes that do not count send 0.
func nextBeat(n byte) byte { return n%15 + 1 }
