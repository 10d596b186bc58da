package broadcast

import (
	"sync"
	"sync/atomic"
	"time"
)

// A lane is the sending side of one topic. It has at most one frame in flight, which preserves the order on every
// transport. That also batches messages without a timer: the messages that are published during a send share the next
// frame. If the lane is idle, the publisher's own goroutine sends its message at once.
type lane struct {
	bus           *Bus
	topic         string
	dataLead      []byte
	heartbeatLead []byte
	sendErr       atomic.Pointer[error] // why the broker did not accept the last frame, or nil

	mu       sync.Mutex
	busy     bool          // a goroutine is sending, and has exclusive use of the lane
	closed   bool          // the lane accepts no more messages
	quiet    chan struct{} // closed when the lane is closed and idle
	rest     sync.Once     // closes the channel quiet
	queue    backlog       // messages that wait to be sent, oldest first
	sequence uint64        // the last sequence number assigned to a message
	settled  time.Time     // when the last frame of messages was sent or given up; written only while busy
	failure  error         // why an enqueued message was dropped; the next Flush returns it
	trouble  error         // the last error of the frame that is being retried
	drops    logLimit
	pulse
}

func newLane(bus *Bus, topic string) *lane {
	l := &lane{
		bus: bus, topic: topic, quiet: make(chan struct{}), settled: time.Now(),
		dataLead:      frameLead(kindData, bus.options.Origin, bus.epoch, topic),
		heartbeatLead: frameLead(kindHeartbeat, bus.options.Origin, bus.epoch, topic),
	}
	l.timer, l.beats = time.AfterFunc(restInterval, l.tick), restBeats
	l.timer.Stop()
	return l
}

// lane returns the sending side of a topic, and creates it on first use.
func (b *Bus) lane(topic string) (*lane, error) {
	if l, ok := b.lanes.Load(topic); ok {
		return l.(*lane), nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing {
		return nil, ErrClosed
	}
	if l, ok := b.lanes.Load(topic); ok {
		return l.(*lane), nil
	}
	l := newLane(b, topic)
	b.lanes.Store(topic, l)
	return l, nil
}

// startLocked starts a sending goroutine if messages are queued or a heartbeat is due. If the lane is busy, the
// goroutine that is sending picks up that work instead.
func (l *lane) startLocked() {
	if !l.busy && (l.queue.first != nil || l.due) {
		l.busy = true
		l.bus.running.Go(l.run)
	}
}

// yield releases the lane after a publisher has sent its own frame. If messages were queued meanwhile, it starts a
// goroutine to send them.
func (l *lane) yield() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busy = false
	l.startLocked()
	l.quietLocked()
}

// close makes the lane reject new messages and stops its heartbeats. Queued messages are still sent.
func (l *lane) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed, l.due = true, false
	l.timer.Stop()
	l.quietLocked()
}

// quietLocked closes l.quiet once the lane is closed and has finished sending. Bus.Close waits for that channel.
func (l *lane) quietLocked() {
	if l.closed && !l.busy {
		l.rest.Do(func() { close(l.quiet) })
	}
}
