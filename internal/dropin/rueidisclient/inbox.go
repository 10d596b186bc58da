package rueidisclient

import (
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
)

// An inbox holds the Pub/Sub messages that have arrived, while their handler runs on another goroutine.
//
// A message may announce a write, so later reads must see all earlier writes, unless the channel is under
// UnorderedPrefixes. drain ensures that with dropin.Cache.Synchronize, but calls it only once for all messages that
// wait together. Otherwise a handler that reads would take a round trip for each message, and never catch up.
type inbox struct {
	replies *dropin.Cache

	mu       sync.Mutex
	changed  sync.Cond
	waiting  []rueidis.PubSubMessage
	bytes    int    // the total payload of waiting
	received uint64 // the number of messages added so far
	handled  uint64
	closed   bool
}

// The limits of an inbox. While it is full, its connection is not read, as with a slow handler in rueidis.
const (
	maxWaitingMessages = 1024
	maxWaitingBytes    = 1 << 20
)

func newInbox(replies *dropin.Cache) *inbox {
	in := &inbox{replies: replies}
	in.changed.L = &in.mu
	return in
}

// put adds a message, and waits while the inbox is full. If put reports true, the caller must arrange a call of drain.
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
				in.replies.Synchronize(in.replies.MessageCause(message.Channel))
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

// close makes put drop all further messages. Call it when nobody will drain the inbox.
func (in *inbox) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
	in.changed.Broadcast()
}
