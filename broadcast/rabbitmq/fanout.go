package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
	"github.com/go-nearcache/nearcache/internal/background"
)

// fanout carries frames over one fanout exchange a topic and one durable queue a node. The queue is bound to the exchanges of the
// topics that the node listens on. It outlives a lost connection, and is deleted when the transport is closed.
type fanout struct {
	*client
	options   FanoutOptions
	publisher *publisher
	changed   background.Signal     // tells the session that there is something to bind, unbind or check
	inbox     atomic.Pointer[inbox] // of the current queue
	eviction  eviction

	mu        sync.RWMutex
	listeners map[string]*fanoutListener // by exchange
	trouble   error                      // why there is no session
	start     sync.Once

	// Of the goroutine of run only.
	queue  string          // its name; empty if the node has none
	quorum bool            // it is a quorum queue
	bound  map[string]bool // exchanges that it is known to be bound to
	// last is the ID of the latest delivery, which stays unacknowledged at the head of the queue. A queue drops its oldest messages
	// first, so nothing is lost if the next session gets it again. Until then missing holds the ID.
	last, missing string
	abandoned     []string // earlier queues that may still exist
}

// fanoutListener is one topic.
type fanoutListener struct {
	*listen.State
	transport *fanout
	exchange  string
	fence     atomic.Pointer[fence] // the running one

	mu      sync.Mutex
	sent    uint64    // the number of this node's last message on the topic that the broker has confirmed
	echoed  uint64    // the last number that need not come back any more: it did, or was sent before the topic was bound
	check   bool      // sent is to be compared with echoed
	due     time.Time // when the next check may be
	awaited uint64    // a number that was sent, and is not in the queue any more: it has been delivered, or never got there
	asked   time.Time // since when it is awaited
	lost    bool      // a check has failed
}

// NewFanout returns a transport on fanout exchanges, with one queue for each node. It delivers at least once and in
// order, from the moment of Subscribe. After a disconnect or a restart of the broker, a node continues where it
// stopped. It gets [broadcast.Resumed] when it has caught up, or [broadcast.Trimmed] if the broker has deleted its
// queue. A restarted node gets only new messages.
//
// The transport connects on first use, so NewFanout succeeds while the broker is unavailable.
//
// A user of the broker needs configure, write and read permission on "nearcache\.bus\..*" (the prefix). That includes
// fences.
func NewFanout(options FanoutOptions) (broadcast.Transport, error) {
	options, err := options.validate()
	if err != nil {
		return nil, err
	}
	t := &fanout{
		client: newClient(options.Options), options: options, changed: background.NewSignal(),
		listeners: make(map[string]*fanoutListener), bound: make(map[string]bool),
	}
	t.publisher = newPublisher(t.client, t, rand.Text())
	return t, nil
}

func (t *fanout) newQueueName() string {
	return t.options.Prefix + nodeName + encode(t.options.Node, maxNode) + "." + rand.Text()[:randomLength]
}

// Capabilities implements [broadcast.Transport].
func (t *fanout) Capabilities() broadcast.Capabilities {
	// No signals: a queue may overflow, or fall under a policy of the broker, or under the loss of a cluster's node, without
	// a word. Sequence numbers find that.
	return broadcast.Capabilities{System: "rabbitmq", Address: t.options.address(), Ordered: true, Replay: true, Echo: true, MaxFrame: maxFrame}
}

func (t *fanout) exchange(topic string) string {
	return t.options.Prefix + topicName + encode(topic, maxEncoded)
}

func (t *fanout) declare(conn *connection, topic string) error {
	return conn.do(func(channel *amqp.Channel) error {
		return channel.ExchangeDeclare(t.exchange(topic), amqp.ExchangeFanout, true, false, false, false, nil)
	})
}

// unrouted frames are a loss only if this node itself listens: then its queue should have had them.
func (t *fanout) unrouted(topic string, number uint64) error {
	if l := t.listener(t.exchange(topic)); l != nil {
		l.missed(number)
	}
	return nil
}

func (t *fanout) listener(exchange string) *fanoutListener {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.listeners[exchange]
}

// Send implements [broadcast.Transport]. A refusal by another node's queue is no failure of the broker, so Send evicts
// that queue and repeats the frame once.
func (t *fanout) Send(ctx context.Context, frame broadcast.Frame) error {
	number, err := t.publisher.send(ctx, frame)
	if errors.Is(err, errNoAck) && t.awaitEviction(ctx) == nil {
		number, err = t.publisher.send(ctx, frame)
	}
	if err != nil {
		return err
	}
	if l := t.listener(t.exchange(frame.Topic)); l != nil {
		l.sentOwn(number)
	}
	return nil
}

// FrameLimit implements [broadcast.Limiter].
func (t *fanout) FrameLimit(string) int { return t.publisher.limit.Bytes() }

// Listen implements [broadcast.Transport]. The topic is live when the queue is bound to its exchange.
func (t *fanout) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	l := &fanoutListener{State: listen.New(t.ctx, receiver), transport: t, exchange: t.exchange(topic)}
	t.mu.Lock()
	t.listeners[l.exchange] = l
	trouble := t.trouble
	t.mu.Unlock()
	t.start.Do(func() { t.running.Go(t.run) })
	t.changed.Give()
	if err := l.Await(ctx, func() error { return trouble }); err != nil {
		_ = l.Close(ctx)
		return nil, err
	}
	return l, nil
}

// Close implements [broadcast.Listener]. What is in the queue for the topic is dropped as it comes.
func (l *fanoutListener) Close(ctx context.Context) error {
	t := l.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listeners[l.exchange] == l {
		delete(t.listeners, l.exchange)
		t.changed.Give()
	}
	return l.State.Close(ctx)
}

// all returns the listeners.
func (t *fanout) all() []*fanoutListener {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.listeners))
}

// run keeps a session up until the transport is closed.
func (t *fanout) run() {
	var pause background.Backoff
	for t.ctx.Err() == nil {
		err := t.serve(pause.Reset)
		t.mu.Lock()
		t.trouble = err
		t.mu.Unlock()
		for _, l := range t.all() {
			l.cutOff(err)
		}
		pause.Wait(t.ctx)
	}
}

// The broker tells nobody that a binding is gone: somebody has deleted the exchange, say. But this node's own messages
// come back to it as everybody's do, and each topic has some, be it heartbeats. So now and then one is waited for.

// sentOwn notes that a message of this node was confirmed. It is in the queue then, if the queue is bound.
func (l *fanoutListener) sentOwn(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent = max(l.sent, number)
	if now := time.Now(); now.After(l.due) {
		l.due = now.Add(checkPeriod)
		l.check = true
		l.transport.changed.Give()
	}
}

// cameBack notes that a message of this node has come back.
func (l *fanoutListener) cameBack(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.echoed = max(l.echoed, number)
}

// overdue returns the number of a message that has been confirmed and has not come back, if it is time to check that.
func (l *fanoutListener) overdue() (number uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ok = l.check && l.echoed < l.sent
	l.check = false
	return l.sent, ok
}

// await notes a number that comes back now, or never.
func (l *fanoutListener) await(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.awaited, l.asked = number, time.Now()
}

// verify is called now and then: what is awaited has had its time.
func (l *fanoutListener) verify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.awaited == 0 || time.Since(l.asked) < echoTimeout {
		return
	}
	l.judgeLocked(l.awaited)
	l.awaited = 0
}

// missed is called when the broker has put a message of this node into no queue.
func (l *fanoutListener) missed(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.judgeLocked(number)
}

func (l *fanoutListener) judgeLocked(number uint64) {
	if l.echoed < number {
		l.lost = true
		l.transport.changed.Give()
	}
}

// takeLost reports, once, whether the topic must be bound anew.
func (l *fanoutListener) takeLost() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost := l.lost
	l.lost = false
	return lost
}
