package kafka

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/broadcast"
)

// listener consumes one topic. The listener itself holds the position; no consumer group stores it. Only the
// subscriber's polling goroutine changes a listener, or a Fence call that holds the subscriber's write lock.
type listener struct {
	subscriber *subscriber
	topic      string // the name of the Kafka topic, not of the bus topic
	receiver   broadcast.Receiver

	next  atomic.Int64 // the position: the offset of the next record to deliver
	moves atomic.Int64 // counts resets of next, so that offset checks from before a reset are discarded

	trouble atomic.Pointer[error] // the latest error of a fetch or a check of the topic; nil once delivery has resumed

	id        [16]byte  // the ID of the Kafka topic; noID if the brokers have no topic IDs
	epoch     int32     // the leader epoch in which Listen looked up the first value of next, or -1
	assigned  bool      // the partition is assigned to the client; false makes assign seek to the position
	disturbed bool      // the client has returned a fetch error, and may have stopped consuming
	down      bool      // the receiver has been told that delivery is interrupted (an open gap)
	lost      time.Time // when delivery last failed
	target    int64     // after an outage, the offset at which the listener has caught up; -1 while unknown
	asked     time.Time // when the request for the end offset in target began
	stalled   int64     // the value of next when a check first found unread records, to detect a stall
	since     time.Time // when stalled was recorded; zero if the listener has caught up

	fencing
}

// verdict is the result of comparing a listener's position with the topic's ID and offsets on the cluster.
type verdict uint8

const (
	sound   verdict = iota
	trimmed         // the broker deleted records before they were read
	cut             // the log was truncated below the position
	remade          // the topic was deleted and recreated
	stuck           // there are unread records, but the client delivers none
)

// noID is the topic ID that brokers report before Kafka 2.8, and in older versions of Redpanda. Topics get a real ID
// when the brokers are upgraded.
var noID [16]byte

// isOther reports whether id differs from the ID of the listener's topic, which means that the topic was recreated. It
// returns false if either ID is unknown.
func (l *listener) isOther(id [16]byte) bool { return id != l.id && id != noID && l.id != noID }

// judge compares the listener's position with the topic's ID and offsets in v. next is the position from before the
// request for v. The current position cannot reveal a truncation, because newer records may have moved it past v.end.
func (l *listener) judge(v view, next int64, now time.Time) verdict {
	current := l.next.Load()
	switch {
	case l.isOther(v.id):
		return remade
	case v.start > current:
		return trimmed
	case v.end < next:
		return cut
	case v.end <= current:
		l.since = time.Time{}
	case l.since.IsZero() || l.stalled != current:
		l.since, l.stalled = now, current
	case now.Sub(l.since) >= stuckAfter:
		return stuck
	}
	return sound
}

// standing is a snapshot of a listener's position, taken before a request for the topic's offsets.
type standing struct{ moves, next int64 }

func (l *listener) standing() standing {
	moves := l.moves.Load() // load moves first, so that a reset between the two loads invalidates the snapshot
	return standing{moves: moves, next: l.next.Load()}
}

// apply acts on the topic's ID and offsets in a: it reports lost records, and resets the position if necessary. began
// is when inspect was called to get them, and before is the listener's position at that time.
func (l *listener) apply(a answer, before standing, began time.Time) {
	if before.moves != l.moves.Load() {
		return // the position was reset during the inspection, so the result is out of date
	}
	if a.err != nil {
		l.trouble.Store(&a.err)
		l.cutOff(began) // the topic is unavailable, so tell the receiver that delivery is interrupted
		return
	}
	switch l.judge(a.view, before.next, began) {
	case remade:
		l.id = a.id
		l.lose()
		l.moveTo(a.start) // every record of the recreated topic is unread
	case trimmed:
		l.lose()
		l.moveTo(a.start)
	case cut:
		l.lose()
		l.moveTo(a.end)
	case stuck:
		l.cutOff(began)
		l.moveTo(l.next.Load())
	case sound:
		if a.id != noID {
			l.id = a.id
		}
		if l.disturbed {
			l.moveTo(l.next.Load())
		}
		if l.down && !a.unread && began.After(l.lost) {
			l.target, l.asked = a.end, began
		}
	}
}

// moveTo resets the position to offset. The polling goroutine then assigns the partition again, from that offset.
func (l *listener) moveTo(offset int64) {
	l.moves.Add(1)
	l.next.Store(offset)
	l.epoch, l.assigned, l.disturbed, l.since = -1, false, false, time.Time{}
}

// offset returns the listener's position and leader epoch as a franz-go offset.
func (l *listener) offset() kgo.Offset {
	return kgo.NewOffset().At(l.next.Load()).WithEpoch(l.epoch)
}

// disturb handles a fetch error, and reports whether consuming has stopped. The next check of the topic's offsets finds
// out whether records were lost.
func (l *listener) disturb(err error) (stopped bool) {
	l.disturbed = true
	loss, ok := errors.AsType[*kgo.ErrDataLoss](err)
	if !ok {
		l.trouble.Store(&err)
		l.cutOff(time.Now())
		return true
	}
	// The log was truncated below the position, as after an unclean leader election. franz-go continues from the
	// truncation point.
	l.lose()
	l.moves.Add(1)
	l.next.Store(loss.ResetTo)
	return false
}

// take delivers one record to the receiver. It skips duplicates and control records, and reports missing offsets.
func (l *listener) take(r *kgo.Record) {
	next := l.next.Load()
	if r.Offset < next {
		return // a duplicate: the client has restarted from an earlier offset
	}
	if r.Offset > next {
		l.lose() // offsets are missing: a producer's transaction was aborted, or the topic is compacted
	}
	l.next.Store(r.Offset + 1)
	l.readUpTo(r.LeaderEpoch, r.Offset+1)
	if !r.Attrs.IsControl() {
		// The value is a slice of the fetch response. A queued message must not keep that whole response in memory.
		l.receiver.Frame(bytes.Clone(r.Value))
	}
}

// lose tells the receiver that records were lost before the next record. That report also ends an interruption that
// cutOff has reported.
func (l *listener) lose() {
	l.closeGap(broadcast.Trimmed)
}

// cutOff tells the receiver that delivery is interrupted (an open gap), and fails a running Fence call.
func (l *listener) cutOff(now time.Time) {
	l.lost, l.target = now, -1
	if !l.down {
		l.down = true
		l.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
	}
	l.interrupt(errDown)
}

// resume tells the receiver that an interruption has ended without a loss ([broadcast.Resumed]). It does nothing until
// the listener has read all records from the outage and fetches succeed again.
func (l *listener) resume() {
	if l.down && l.target >= 0 && l.next.Load() >= l.target && l.subscriber.health.allSince(l.asked) {
		l.closeGap(broadcast.Resumed)
	}
}

func (l *listener) closeGap(reason broadcast.Reason) {
	l.down, l.target = false, -1
	l.receiver.Gap(broadcast.Gap{Reason: reason})
	l.trouble.Store(nil)
}

// DownCause returns why delivery is interrupted, or nil. The bus puts it into the error of a Reloader. A broker's
// answer says the most. Next comes the connection's error, because a check without a connection may only time out.
func (l *listener) DownCause() error {
	var cause error
	if trouble := l.trouble.Load(); trouble != nil {
		cause = *trouble
	}
	if _, isAnswer := errors.AsType[*kerr.Error](cause); !isAnswer {
		cause = cmp.Or(l.subscriber.health.failure(), cause)
	}
	return l.subscriber.transport.rejection(cause)
}

// Close implements [broadcast.Listener].
func (l *listener) Close(context.Context) error {
	l.subscriber.forget(l)
	return nil
}
