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
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// fanout implements [broadcast.Transport] with one fanout exchange for each topic and one durable queue for each node.
// The queue is bound to the exchanges of the node's topics. It survives a lost connection, and Close deletes it.
type fanout struct {
	*client
	options   FanoutOptions
	publisher *publisher
	changed   background.Signal     // wakes the consuming goroutine to add, remove or check bindings
	inbox     atomic.Pointer[inbox] // the exchange through which this node sends marker messages to itself
	eviction  eviction

	mu        sync.RWMutex
	listeners map[string]*fanoutListener // keyed by the name of the topic's exchange
	trouble   error                      // the error that ended the latest consuming connection
	start     sync.Once

	// Only the goroutine of run uses these fields.
	queue  string          // the name of the node's queue; empty if the node has none
	quorum bool            // the node's queue is a quorum queue
	bound  map[string]bool // the exchanges to which the queue is known to be bound
	// last is the message ID of the latest frame, which stays unacknowledged at the head of the queue. After a
	// reconnect, missing holds that ID until the broker redelivers the message. A queue drops its oldest messages
	// first, so the redelivery proves that nothing was lost.
	last, missing string
	abandoned     []string // this node's earlier queues, which may still exist and are to be deleted
}

// fanoutListener is the subscription to one topic. It also detects a deleted binding, by checking that this node's own
// messages come back.
type fanoutListener struct {
	*listen.State
	transport *fanout
	exchange  string
	fence     atomic.Pointer[fence] // the running Fence call, or nil

	mu      sync.Mutex
	sent    uint64    // the serial number of this node's last confirmed message on the topic
	echoed  uint64    // this node's messages up to this number have come back, or predate the binding
	check   bool      // it is time to test the binding: the message numbered sent must come back
	due     time.Time // the earliest time for the next check of the binding
	awaited uint64    // the number of this node's message that is still missing although the queue is empty
	asked   time.Time // when awaited was set
	lost    bool      // a message of this node has not come back, so the queue must be bound again
}

// NewFanout returns a transport on fanout exchanges, with one queue for each node. It delivers at least once and in
// order, from the moment of Subscribe. After a disconnect or a restart of the broker, a node continues where it
// stopped. The node gets [broadcast.Resumed] when it has caught up, or [broadcast.Trimmed] if the broker has deleted
// its queue. A restarted node gets only new messages.
//
// The transport connects on first use, so NewFanout succeeds while the broker is unavailable.
//
// The broker's user needs configure, write and read permission on "nearcache\.bus\..*", for the default prefix. That
// also covers fences.
//
// # Clusters
//
// In a cluster, use RabbitMQ 4 with the default quorum queues, so that one broker of three may stop.
// [FanoutOptions.ClassicQueues] is cheaper, but only for a single broker: while the broker of a classic queue is down,
// RabbitMQ 4 refuses every message of that queue's topics. On RabbitMQ 3 all queues are classic, and a node loses
// messages while the broker of its queue is down.
//
// If one broker of three freezes, writes fail for about 15 s. A node that was connected to that broker may receive
// nothing until the cluster's net_ticktime (60 s) has passed.
//
// # Full queues
//
// Under a policy with "overflow: reject-publish", a full quorum queue refuses every message of its topics. A publisher
// then deletes that queue and publishes the message again. If the queue's node is alive, it gets [broadcast.Trimmed].
//
// Writes wait while the publisher finds the full queues, which takes about 500 round trips for the pods of one
// deployment. While a broker is down, the deletions delay writes for some seconds more.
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
	// Capabilities.Signals stays false: it promises that every loss is reported. But a queue can lose messages
	// unnoticed: by overflow, by a broker policy, or when a broker of the cluster fails. The bus's sequence numbers
	// detect that loss.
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

// unrouted handles a message that the broker has routed to no queue. That is normal for a topic without subscribers. If
// this node subscribes to the topic, its binding must be gone.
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

// Send implements [broadcast.Transport]. If the broker nacks the message, one node's queue may be full. Send then
// deletes the rejecting queues, and publishes the message once more.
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

// Listen implements [broadcast.Transport]. It returns when the node's queue is bound to the topic's exchange.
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

// Close implements [broadcast.Listener]. Messages of the topic that are still in the queue are discarded on delivery.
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

// all returns a snapshot of the listeners.
func (t *fanout) all() []*fanoutListener {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.listeners))
}

// run consumes the node's queue, and reconnects with backoff, until the transport is closed.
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

// The methods below detect a deleted binding. The broker does not report one, for example when an operator deletes the
// exchange. But a node receives its own messages through the same binding, and it sends at least heartbeats on each
// topic. So the listener periodically checks that a confirmed message of its own has come back.

// sentOwn records that the broker has confirmed a message of this node. At most once per checkPeriod, it schedules a
// check that the message comes back, which proves that the binding exists.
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

// cameBack records that this node has received its own message with this number, so the binding existed then.
func (l *fanoutListener) cameBack(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.echoed = max(l.echoed, number)
}

// overdue returns the number of this node's last confirmed message. ok is true if a check of the binding is due, and
// that message has not come back.
func (l *fanoutListener) overdue() (number uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ok = l.check && l.echoed < l.sent
	l.check = false
	return l.sent, ok
}

// await starts the timeout for a message that this node has published, and that has not come back although the queue is
// empty. Either the message is in transit, or the queue's binding to the topic is gone.
func (l *fanoutListener) await(number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.awaited, l.asked = number, time.Now()
}

// verify marks the queue's binding to the topic as lost if the message passed to await has not come back within
// echoTimeout. session.verifyEchoes calls it periodically.
func (l *fanoutListener) verify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.awaited == 0 || time.Since(l.asked) < echoTimeout {
		return
	}
	l.judgeLocked(l.awaited)
	l.awaited = 0
}

// missed marks the binding as lost after the broker has returned a message of this node as unroutable. It ignores a
// message from before the binding.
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

// takeLost reports whether the topic's binding was found to be lost, and clears that flag.
func (l *fanoutListener) takeLost() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost := l.lost
	l.lost = false
	return lost
}
