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
	"github.com/go-nearcache/nearcache/internal/background"
)

var (
	errLost  = errors.New("rabbitmq: the connection was lost")
	errNoAck = errors.New("rabbitmq: the broker could not store the message: a queue is full or unavailable")
)

// publisher sends frames over a connection of its own. The broker holds up a connection that publishes too fast, and must not
// hold up deliveries with it. On each connection one goroutine writes, and another takes the broker's answers.
type publisher struct {
	connector connector
	target    target
	id        string // begins the IDs of this node's messages
	number    atomic.Uint64
	limit     plumbing.SizeLimit // the largest message that the broker takes; 0 until it has refused one
	wary      atomic.Bool        // the broker has closed a channel for a missing permission
	stalls    atomic.Int32       // for the next link: see silence
}

// target is where a transport's frames go.
type target interface {
	// exchange is what a topic's frames are published to.
	exchange(topic string) string
	// declare makes sure that the exchange, and what must be behind it, exists. It is called before the first frame of
	// each topic and connection, and again after unrouted has returned an error.
	declare(conn *connection, topic string) error
	// unrouted says what it means that the broker has accepted a frame and put it in no queue. number is that of the frame.
	unrouted(topic string, number uint64) error
}

// publication is a frame on its way.
type publication struct {
	ctx     context.Context // of whoever waits
	topic   string
	data    []byte
	mark    string // the message's ID, if it is a mark
	inbox   *inbox // where the mark of a fence goes instead of the topic's exchange
	probe   *probe // where a probe goes instead
	number  uint64
	nowhere bool // the broker has put it in no queue
	outcome chan error
}

// link is what a publisher has on one connection.
type link struct {
	publisher *publisher
	conn      *connection
	channel   *amqp.Channel
	requests  chan *publication
	blocked   atomic.Pointer[string] // why the broker takes no messages at the moment
	silence   *silence

	inbox *inbox // the one that was declared last; of the goroutine of write only

	lost  chan struct{} // closed when the link is of no more use
	cause error         // why: set before that

	mu       sync.Mutex
	tag      uint64 // of the last publication; the broker counts in the same way
	pending  map[uint64]*publication
	declared map[string]bool
}

func newPublisher(c *client, t target, id string) *publisher {
	p := &publisher{target: t, id: id}
	p.connector = connector{client: c, purpose: "publishes", setup: p.setup}
	return p
}

// messageID is the ID of this node's message of that number.
func (p *publisher) messageID(number uint64) string {
	return p.id + "-" + strconv.FormatUint(number, 10)
}

// ownNumber is the reverse of messageID; false means that the message is another node's.
func (p *publisher) ownNumber(messageID string) (uint64, bool) {
	digits, own := strings.CutPrefix(messageID, p.id+"-")
	if !own {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, err == nil
}

// send hands a frame to the broker and waits until it has accepted it. It returns the number that the message got.
func (p *publisher) send(ctx context.Context, frame broadcast.Frame) (uint64, error) {
	if limit := p.limit.Bytes(); limit > 0 && len(frame.Data) > limit {
		return 0, tooLarge(len(frame.Data), limit)
	}
	// The data is copied, since the client may still be writing it after ctx has ended.
	return p.deliver(&publication{ctx: ctx, topic: frame.Topic, data: bytes.Clone(frame.Data)})
}

// mark puts a mark where a topic's frames go. It tries until ctx ends, because a broker that is short of memory or disk takes
// none.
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

// setup makes a new connection ready to publish.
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
	// Neither has a buffer: the client's reader hands over one answer after the other, so that a return is always seen before
	// the confirmation of the same message.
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

// write publishes what it is asked to, in order.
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
		return // nobody waits any more, and what is tried again must not come twice for that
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
		message.DeliveryMode = amqp.Transient // the broker need not write it to disk
	}
	if request.probe != nil {
		message.Headers, message.DeliveryMode = request.probe.suffixes, amqp.Transient
	}
	// Mandatory: a frame that reaches no queue is confirmed like any other, but returned first.
	const mandatory, immediate = true, false
	_, err := l.channel.PublishWithDeferredConfirm(exchange, key, mandatory, immediate, message)
	if err != nil {
		// The connection is broken, or the channel closed by the broker: read will know why.
		l.conn.kill()
	}
}

// exchangeOf returns where a publication goes.
func (l *link) exchangeOf(request *publication) string {
	switch {
	case request.inbox != nil:
		return request.inbox.name
	case request.probe != nil:
		return request.probe.roster
	}
	return l.publisher.target.exchange(request.topic)
}

// prepare declares what a topic needs, once.
func (l *link) prepare(request *publication) error {
	if request.inbox != nil {
		return l.prepareInbox(request.inbox)
	}
	if request.probe != nil {
		return nil // the search has declared the roster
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
	// A refused message closes the channel that all topics share. After one, each topic tries its first frame on a channel of its own.
	if l.publisher.wary.Load() && request.mark == "" {
		if err := l.conn.do(func(channel *amqp.Channel) error {
			closes := channel.NotifyClose(make(chan *amqp.Error, 1))
			_ = channel.Publish(l.publisher.target.exchange(topic), "", false, false, amqp.Publishing{
				MessageId: rand.Text(), DeliveryMode: amqp.Persistent, Body: request.data,
			})
			if channel.Qos(prefetch, 0, false) != nil { // the broker answers in order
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

// read takes the broker's answers until the channel is closed.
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

// returned notes that a message is in no queue. Its confirmation follows.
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

// sizeRefusal is what the broker says when it closes the channel for a message over its max_message_size.
var sizeRefusal = regexp.MustCompile(`message size \d+ is larger than (?:configured )?max size (\d+)`)

// learn takes note of why the channel was closed. If one message was too large, the others that were on their way are not to
// blame, and are tried again. After any other loss the limit is forgotten, because the broker may have been given a higher one.
func (p *publisher) learn(reason *amqp.Error) {
	if reason != nil && reason.Code == amqp.AccessRefused {
		p.wary.Store(true)
	}
	var limit int
	if reason != nil && reason.Code == amqp.PreconditionFailed {
		if match := sizeRefusal.FindStringSubmatch(reason.Reason); match != nil {
			limit, _ = strconv.Atoi(match[1]) // what is no number is no limit
		}
	}
	p.limit.Learn(limit, time.Minute) // a node that sends nothing else has no connection whose loss would end it
}

func tooLarge(size, limit int) error {
	return fmt.Errorf("rabbitmq: %w: %d bytes, and the broker's max_message_size is %d", broadcast.ErrTooLarge, size, limit)
}
