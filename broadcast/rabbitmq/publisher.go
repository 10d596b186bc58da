package rabbitmq

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

var (
	errLost  = errors.New("rabbitmq: the connection was lost")
	errNoAck = errors.New("rabbitmq: the broker could not store the message: a queue is full or unavailable")
)

// publisher publishes with confirms, on a connection of its own. The broker's flow control blocks a connection that
// publishes too fast, which must not block deliveries too. On each connection, one goroutine publishes and another
// reads the confirms.
type publisher struct {
	connector connector
	target    target
	id        string // the random prefix of this node's message IDs
	number    atomic.Uint64
	limit     plumbing.SizeLimit // the broker's max_message_size; known for a minute after an oversized message
	wary      atomic.Bool        // the broker has closed a channel for a missing permission
	stalls    atomic.Int32       // how many times the next connection doubles stallTimeout
}

// target is the part of publishing that differs between the fanout and the streams transport.
type target interface {
	// exchange returns the exchange to which a topic's messages are published.
	exchange(topic string) string
	// declare creates the topic's exchange, and any stream and binding behind it. It is called before a topic's first
	// message on each connection, and again after unrouted has returned an error.
	declare(conn *connection, topic string) error
	// unrouted is called when the broker has confirmed a message but routed it to no queue. number identifies the
	// message, and the result becomes the result of its Send.
	unrouted(topic string, number uint64) error
}

// publication is one message that waits to be published or confirmed.
type publication struct {
	ctx     context.Context // the context of the caller that waits for the confirm
	topic   string
	data    []byte
	mark    string // the ID of a marker message (see markType); empty for an ordinary message
	inbox   *inbox // if set, the message goes to this node's own queue, not to the topic's exchange
	probe   *probe // if set, the message tests which queues nack, and bypasses the topic's exchange
	number  uint64
	nowhere bool // the broker has returned the message as unroutable
	outcome chan error
}

// link is the publisher's state on one connection: a channel in confirm mode, and its unconfirmed messages.
type link struct {
	publisher *publisher
	conn      *connection
	channel   *amqp.Channel
	requests  chan *publication
	blocked   atomic.Pointer[string] // the reason of the broker's connection.blocked, such as an alarm; or nil
	silence   *silence

	inbox *inbox // the last declared exchange to this node's own queue; only the goroutine of write uses it

	lost  chan struct{} // closed when the channel or the connection has closed
	cause error         // why the channel has closed; set before lost is closed

	mu       sync.Mutex
	tag      uint64 // the last message's delivery tag, counted as the broker counts its confirms
	pending  map[uint64]*publication
	declared map[string]bool
}

func newPublisher(c *client, t target, id string) *publisher {
	p := &publisher{target: t, id: id}
	p.connector = connector{client: c, purpose: "publishes", setup: p.setup}
	return p
}

// messageID returns the AMQP message ID of this node's message with the given number.
func (p *publisher) messageID(number uint64) string {
	return p.id + "-" + strconv.FormatUint(number, 10)
}

// ownNumber extracts the number from a message ID that messageID has built. It returns false for another node's
// message.
func (p *publisher) ownNumber(messageID string) (uint64, bool) {
	digits, own := strings.CutPrefix(messageID, p.id+"-")
	if !own {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, err == nil
}

// send publishes a frame and waits for the broker's confirm. It returns the number in the message's ID.
func (p *publisher) send(ctx context.Context, frame broadcast.Frame) (uint64, error) {
	if limit := p.limit.Bytes(); limit > 0 && len(frame.Data) > limit {
		return 0, tooLarge(len(frame.Data), limit)
	}
	// Copy the data, because the writing goroutine may still use it after send has returned.
	return p.deliver(&publication{ctx: ctx, topic: frame.Topic, data: bytes.Clone(frame.Data)})
}

// mark publishes a marker message to a topic's exchange. It retries until ctx ends, because the broker accepts no
// messages during a memory or disk alarm.
func (p *publisher) mark(ctx context.Context, topic, id string) error {
	return plumbing.Retry(ctx, func() error {
		attempt, cancel := context.WithTimeout(ctx, markTimeout)
		defer cancel()
		_, err := p.deliver(&publication{ctx: attempt, topic: topic, mark: id})
		return err
	}, broadcast.ErrRejected)
}

func (p *publisher) deliver(request *publication) (uint64, error) {
	ctx := request.ctx
	conn, err := p.connector.get(ctx)
	if err != nil {
		return 0, err
	}
	l := conn.link
	if reason := l.blocked.Load(); reason != nil {
		return 0, fmt.Errorf("rabbitmq: the broker takes no messages at the moment: %s", *reason)
	}
	request.outcome = make(chan error, 1)
	select {
	case l.requests <- request:
	case <-l.lost:
		return 0, l.cause
	case <-ctx.Done():
		l.dropIfStalled()
		return 0, background.Cause(ctx)
	}
	select {
	case err := <-request.outcome:
		return request.number, err
	case <-l.lost:
		if limit := p.limit.Bytes(); limit > 0 && len(request.data) > limit {
			return 0, tooLarge(len(request.data), limit)
		}
		return 0, l.cause
	case <-ctx.Done():
		l.dropIfStalled()
		return 0, background.Cause(ctx)
	}
}

// setup opens a channel in confirm mode on a new connection, and starts its reading and writing goroutines.
func (p *publisher) setup(conn *connection) error {
	l := &link{
		publisher: p, conn: conn, requests: make(chan *publication), lost: make(chan struct{}),
		pending: make(map[uint64]*publication), declared: make(map[string]bool),
	}
	var err error
	if l.channel, err = conn.Channel(); err != nil {
		return err
	}
	if err := l.channel.Confirm(false); err != nil {
		return err
	}
	l.silence = newSilence(p.stalls.Swap(0))
	// These two Go channels must be unbuffered. amqp091-go then passes on one notification at a time, so a message's
	// return is always seen before its confirm.
	returns := l.channel.NotifyReturn(make(chan amqp.Return))
	confirmations := l.channel.NotifyPublish(make(chan amqp.Confirmation))
	closes := l.channel.NotifyClose(make(chan *amqp.Error, 1))
	blockings := conn.NotifyBlocked(make(chan amqp.Blocking, 1))
	conn.link = l
	if !p.connector.client.running.Go(func() { l.read(returns, confirmations, blockings, closes) }) ||
		!p.connector.client.running.Go(l.write) {
		return broadcast.ErrClosed
	}
	return nil
}

// write publishes the requested messages in order, until the channel closes.
func (l *link) write() {
	for {
		select {
		case request := <-l.requests:
			l.publish(request)
		case <-l.lost:
			return
		}
	}
}

func (l *link) publish(request *publication) {
	if request.ctx.Err() != nil {
		return // the caller has given up and may retry, so publishing could create a duplicate
	}
	exchange := l.exchangeOf(request)
	l.silence.ask(exchange)
	if err := l.prepare(request); err != nil {
		l.silence.answer(exchange)
		request.outcome <- err
		return
	}
	request.number = l.publisher.number.Add(1)
	l.mu.Lock()
	l.tag++
	l.pending[l.tag] = request
	l.mu.Unlock()
	message := amqp.Publishing{
		MessageId: l.publisher.messageID(request.number), DeliveryMode: amqp.Persistent, Body: request.data,
	}
	if request.mark != "" {
		message.Type, message.MessageId = markType, request.mark
	}
	key := ""
	if request.inbox != nil {
		key = l.publisher.target.exchange(request.topic)
		message.DeliveryMode = amqp.Transient // the broker need not write a fence's message to disk
	}
	if request.probe != nil {
		message.Headers, message.DeliveryMode = request.probe.suffixes, amqp.Transient
	}
	// The broker confirms an unroutable message like any other. With mandatory, it returns the message first.
	const mandatory, immediate = true, false
	_, err := l.channel.PublishWithDeferredConfirm(exchange, key, mandatory, immediate, message)
	if err != nil {
		// The connection is broken, or the broker has closed the channel. read reports the reason to the waiting
		// callers.
		l.conn.kill()
	}
}

// exchangeOf returns the exchange to which a message is published.
func (l *link) exchangeOf(request *publication) string {
	switch {
	case request.inbox != nil:
		return request.inbox.name
	case request.probe != nil:
		return request.probe.roster
	}
	return l.publisher.target.exchange(request.topic)
}

// prepare declares a message's exchange, and any stream behind it, before its first use on this connection.
func (l *link) prepare(request *publication) error {
	if request.inbox != nil {
		return l.prepareInbox(request.inbox)
	}
	if request.probe != nil {
		return nil // evictAll has already declared the exchange for probes
	}
	topic := request.topic
	l.mu.Lock()
	declared := l.declared[topic]
	l.mu.Unlock()
	if declared {
		return nil
	}
	if err := l.publisher.target.declare(l.conn, topic); err != nil {
		return fmt.Errorf("rabbitmq: declare what topic %q needs: %w", topic, rejection(err))
	}
	// A publish without permission closes the channel that all topics share. Once that has happened, try each topic's
	// first message on a temporary channel, so that a forbidden topic cannot fail the others.
	if l.publisher.wary.Load() && request.mark == "" {
		if err := l.conn.do(func(channel *amqp.Channel) error {
			closes := channel.NotifyClose(make(chan *amqp.Error, 1))
			_ = channel.Publish(l.publisher.target.exchange(topic), "", false, false, amqp.Publishing{
				MessageId: rand.Text(), DeliveryMode: amqp.Persistent, Body: request.data,
			})
			// Qos is only a round trip here. It fails if the publish has closed the channel.
			if channel.Qos(prefetch, 0, false) != nil {
				return cmp.Or(<-closes, amqp.ErrClosed)
			}
			return nil
		}); hasCode(err, amqp.AccessRefused) {
			return fmt.Errorf("rabbitmq: publish on topic %q: %w", topic, rejection(err))
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.declared[topic] = true
	return nil
}

func (l *link) prepareInbox(i *inbox) error {
	if l.inbox != i {
		if err := i.declare(l.conn); err != nil {
			return fmt.Errorf("rabbitmq: declare the exchange of the node: %w", err)
		}
		l.inbox = i
	}
	return nil
}

// read handles the broker's returns, confirms and connection.blocked notifications, until the channel closes.
func (l *link) read(
	returns <-chan amqp.Return, confirmations <-chan amqp.Confirmation, blockings <-chan amqp.Blocking, closes <-chan *amqp.Error,
) {
	for {
		select {
		case r, ok := <-returns:
			if !ok {
				returns = nil
				continue
			}
			l.returned(r)
		case c, ok := <-confirmations:
			if !ok {
				l.cause = errLost
				reason := <-closes
				if reason != nil {
					l.cause = fmt.Errorf("%w: %w", errLost, reason)
				}
				l.publisher.learn(reason)
				close(l.lost)
				l.conn.kill()
				return
			}
			l.confirmed(c)
		case b, ok := <-blockings:
			if !ok {
				blockings = nil
				continue
			}
			l.blocked.Store(nil)
			if b.Active {
				l.blocked.Store(&b.Reason)
			}
		}
	}
}

// returned marks a message that the broker has returned as unroutable. The message's confirm arrives afterwards.
func (l *link) returned(r amqp.Return) {
	number, own := l.publisher.ownNumber(r.MessageId)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, request := range l.pending {
		if own && request.number == number || request.mark != "" && request.mark == r.MessageId {
			request.nowhere = true
		}
	}
}

func (l *link) confirmed(c amqp.Confirmation) {
	l.mu.Lock()
	request := l.pending[c.DeliveryTag]
	delete(l.pending, c.DeliveryTag)
	l.mu.Unlock()
	if request == nil {
		return
	}
	l.silence.answer(l.exchangeOf(request))
	switch {
	case !c.Ack:
		request.outcome <- errNoAck
	case request.nowhere && request.inbox != nil:
		request.outcome <- errNoQueue
	case request.nowhere && request.probe == nil:
		err := l.publisher.target.unrouted(request.topic, request.number)
		if err != nil {
			l.mu.Lock()
			delete(l.declared, request.topic)
			l.mu.Unlock()
		}
		request.outcome <- err
	default:
		request.outcome <- nil
	}
}

// sizeRefusal matches the broker's reason for closing a channel after a message above max_message_size, and captures
// that limit.
var sizeRefusal = regexp.MustCompile(`message size \d+ is larger than (?:configured )?max size (\d+)`)

// learn records why the broker has closed the publishing channel. After an oversized message it caches the broker's
// limit, so that only oversized messages fail permanently and the other unconfirmed messages are retried. After any
// other close it forgets the limit, because the broker may have restarted with a higher limit.
func (p *publisher) learn(reason *amqp.Error) {
	if reason != nil && reason.Code == amqp.AccessRefused {
		p.wary.Store(true)
	}
	var limit int
	if reason != nil && reason.Code == amqp.PreconditionFailed {
		if match := sizeRefusal.FindStringSubmatch(reason.Reason); match != nil {
			limit, _ = strconv.Atoi(match[1]) // a number that cannot be parsed means no limit
		}
	}
	// The limit must also expire. A node that sends only oversized messages never reconnects, so no close would reset
	// it.
	p.limit.Learn(limit, time.Minute)
}

func tooLarge(size, limit int) error {
	return fmt.Errorf("rabbitmq: %w: %d bytes, and the broker's max_message_size is %d", broadcast.ErrTooLarge, size, limit)
}
