package rueidisclient

import (
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// An inbox holds the Pub/Sub messages that have arrived, while their handler runs on another goroutine.
//
// A message may announce a write, so it raises the barrier unless its channel is exempt. The messages that wait
// together share one barrier. Otherwise a handler that reads would take a round trip for each, and never catch up.
type inbox struct {
	replies *dropin.Cache

	mu       sync.Mutex
	changed  sync.Cond
	waiting  []rueidis.PubSubMessage
	bytes    int    // of waiting
	received uint64 // messages
	handled  uint64
	closed   bool
}

// A full inbox stops the reading of its connection, as a slow handler does in rueidis.
const (
	maxWaitingMessages = 1024
	maxWaitingBytes    = 1 << 20
)

func newInbox(replies *dropin.Cache) *inbox {
	in := &inbox{replies: replies}
	in.changed.L = &in.mu
	return in
}

// put adds a message, and waits while the inbox is full. If it reports true, the caller must see to a call of drain.
func (in *inbox) put(message rueidis.PubSubMessage) (wasIdle bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.closed && (len(in.waiting) >= maxWaitingMessages || in.bytes >= maxWaitingBytes) {
		in.changed.Wait()
	}
	if in.closed {
		return false
	}
	wasIdle = in.handled == in.received
	in.waiting = append(in.waiting, message)
	in.bytes += len(message.Message)
	in.received++
	return wasIdle
}

// drain passes the messages to handle, until none is left.
func (in *inbox) drain(handle func(rueidis.PubSubMessage)) {
	for batch := in.next(0); len(batch) > 0; batch = in.next(len(batch)) {
		synchronized := false
		for _, message := range batch {
			if !synchronized && !lists.UnderOneOf(message.Channel, in.replies.Exempt()) {
				in.replies.Synchronize()
				synchronized = true
			}
			handle(message)
		}
	}
}

// next counts the messages of the previous batch as handled, and takes all that wait.
func (in *inbox) next(handled int) (batch []rueidis.PubSubMessage) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.handled += uint64(handled) //nolint:gosec // a length
	batch = in.waiting
	in.waiting, in.bytes = nil, 0
	in.changed.Broadcast()
	return batch
}

// flush waits until the messages that have arrived so far are handled, or the inbox is closed.
func (in *inbox) flush() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for received := in.received; in.handled < received && !in.closed; {
		in.changed.Wait()
	}
}

// close makes put drop its messages, because nobody drains the inbox any longer.
func (in *inbox) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
	in.changed.Broadcast()
}
