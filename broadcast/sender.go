package broadcast

import (
	"sync"
	"sync/atomic"
	"time"
)

// A sender is the sending side of one topic. It has at most one frame in flight, which preserves the order on every
// transport. That also batches messages without a timer: the messages that are published during a send share the next
// frame. If the sender is idle, the publisher's own goroutine sends its message at once.
type sender struct {
	bus             *Bus
	topic           string
	dataHeader      []byte
	heartbeatHeader []byte
	sendErr         atomic.Pointer[error] // why the broker did not accept the last frame, or nil

	mu           sync.Mutex
	busy         bool          // a goroutine is sending, and has exclusive use of the sender
	closed       bool          // the sender accepts no more messages
	drained      chan struct{} // closed when the sender is closed and idle
	drainedOnce  sync.Once     // closes drained
	queue        sendQueue     // messages that wait to be sent, oldest first
	sequence     uint64        // the last sequence number assigned to a message
	lastFinished time.Time     // when the last frame of messages was sent or given up; written only while busy
	flushErr     error         // why an enqueued message was dropped; the next Flush returns it
	retryErr     error         // the last error of the frame that is being retried
	dropLog      logLimit
	heartbeatState
}

func newSender(bus *Bus, topic string) *sender {
	s := &sender{
		bus: bus, topic: topic, drained: make(chan struct{}), lastFinished: time.Now(),
		dataHeader:      frameHeader(kindData, bus.options.Origin, bus.epoch, topic),
		heartbeatHeader: frameHeader(kindHeartbeat, bus.options.Origin, bus.epoch, topic),
	}
	s.timer, s.doublings = time.AfterFunc(restInterval, s.onHeartbeatTimer), restHeartbeats
	s.timer.Stop()
	return s
}

// senderFor returns the sending side of a topic, and creates it on first use.
func (b *Bus) senderFor(topic string) (*sender, error) {
	if s, ok := b.senders.Load(topic); ok {
		return s.(*sender), nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing {
		return nil, ErrClosed
	}
	if s, ok := b.senders.Load(topic); ok {
		return s.(*sender), nil
	}
	s := newSender(b, topic)
	b.senders.Store(topic, s)
	return s, nil
}

// startLocked starts a sending goroutine if messages are queued or a heartbeat is due. If the sender is busy, the
// goroutine that is sending picks up that work instead.
func (s *sender) startLocked() {
	if !s.busy && (s.queue.first != nil || s.due) {
		s.busy = true
		s.bus.running.Go(s.sendQueued)
	}
}

// release releases the sender after a publisher has sent its own frame. If messages were queued meanwhile, it starts a
// goroutine to send them.
func (s *sender) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = false
	s.startLocked()
	s.signalDrainedLocked()
}

// close makes the sender reject new messages and stops its heartbeats. Queued messages are still sent.
func (s *sender) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed, s.due = true, false
	s.timer.Stop()
	s.signalDrainedLocked()
}

// signalDrainedLocked closes s.drained once the sender is closed and has finished sending. Bus.Close waits for that
// channel.
func (s *sender) signalDrainedLocked() {
	if s.closed && !s.busy {
		s.drainedOnce.Do(func() { close(s.drained) })
	}
}
