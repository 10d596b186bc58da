package broadcast

import (
	"sync"
	"sync/atomic"
	"time"
)

// A sender is the sending side of one topic. It has at most one frame in flight, which preserves the order on every
// transport. That also batches messages without a timer: the messages that are published during a send share the next
// frame.
//
// Only the goroutine that holds the flag busy may send. Unlike a mutex, busy is held during I/O, and nobody waits for
// it:
//
//   - publish takes it if the sender is idle. sendInline then releases it, or passes it to retryInBackground.
//   - startLocked takes it for a new goroutine, which runs sendQueued.
//   - Both kinds of goroutine end in sendQueued, where takeBatch releases it once the queue is empty.
//
// Only Bus.Close sends without it: the last heartbeat, after drained is closed.
type sender struct {
	bus             *Bus
	topic           string
	dataHeader      []byte                // the first bytes of each frame of messages
	heartbeatHeader []byte                // the first bytes of each heartbeat
	sendErr         atomic.Pointer[error] // why the broker did not accept the last frame, or nil

	mu           sync.Mutex
	busy         bool          // a goroutine is sending
	closed       bool          // the sender accepts no more messages
	drained      chan struct{} // closed when the sender is closed and idle
	drainedOnce  sync.Once     // closes drained
	queue        sendQueue     // messages that wait to be sent, oldest first
	sequence     uint64        // the last sequence number assigned to a message
	lastFinished time.Time     // when the last frame of messages was sent or given up; written only while busy
	flushErr     error         // why an enqueued message was dropped; the next Flush returns it
	retryErr     error         // the last error of the frame that is being retried
	dropLog      logLimit      // limits the log records about dropped messages
	heartbeat    heartbeatState
}

func newSender(bus *Bus, topic string) *sender {
	s := &sender{
		bus:             bus,
		topic:           topic,
		dataHeader:      frameHeader(kindData, bus.options.Origin, bus.epoch, topic),
		heartbeatHeader: frameHeader(kindHeartbeat, bus.options.Origin, bus.epoch, topic),
		drained:         make(chan struct{}),
		lastFinished:    time.Now(),
	}
	s.heartbeat.timer = time.AfterFunc(restInterval, s.onHeartbeatTimer)
	s.stopHeartbeatsLocked()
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
	if !s.busy && (s.queue.first != nil || s.heartbeat.due) {
		s.busy = true
		s.bus.running.Go(s.sendQueued)
	}
}

// clearBusy gives up s.busy. If messages were queued meanwhile, or a heartbeat has become due, it starts a goroutine to
// send them.
func (s *sender) clearBusy() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearBusyLocked()
}

func (s *sender) clearBusyLocked() {
	s.busy = false
	s.startLocked()
	s.signalDrainedLocked()
}

// close makes the sender reject new messages and stops its heartbeats. Queued messages are still sent.
func (s *sender) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.heartbeat.due = false
	s.heartbeat.timer.Stop()
	s.signalDrainedLocked()
}

// signalDrainedLocked closes s.drained once the sender is closed and has finished sending. Bus.Close waits for that
// channel.
func (s *sender) signalDrainedLocked() {
	if s.closed && !s.busy {
		s.drainedOnce.Do(func() { close(s.drained) })
	}
}
