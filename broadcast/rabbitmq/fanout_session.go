package rabbitmq

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	checkPeriod = 5 * time.Second // the shortest time between two checks of a topic's binding
	echoTimeout = time.Second     // how long this node's own message may take to arrive from an empty queue
	rebindDelay = time.Second     // the wait before a failed binding is retried
)

// session is one connection that consumes the node's queue. Only the goroutine of fanout.run uses it. A session never
// publishes, because during a memory or disk alarm the broker stops reading from connections that publish. The broker
// would then get no acknowledgements, and stop delivering.
type session struct {
	*fanout
	conn    *connection
	channel *amqp.Channel

	// These fields are nil until deliver starts.
	deliveries <-chan amqp.Delivery
	acks       *acknowledger
	quiet      *time.Timer // fires after markTimeout without a delivery

	waiting   int      // how many messages that were queued at the session's start have not arrived
	uncounted bool     // the queue's length is unknown, and it may still deliver to the previous connection
	end       *endMark // while uncounted, the message whose arrival shows that the node has caught up
	again     bool     // a binding has failed and must be tried again
}

// serve connects and consumes the node's queue, until the connection fails or the transport is closed. It calls up once
// the consumer and the bindings are set up.
func (t *fanout) serve(up func()) error {
	conn, err := t.dial("consumes")
	if err != nil {
		return err
	}
	defer conn.close()
	s := &session{fanout: t, conn: conn}
	if err := s.claimQueue(); err != nil {
		return err
	}
	// Start the consumer before binding, because Listen returns as soon as its topic is bound. Bind before calling
	// deliver, so that a listener whose binding was deleted learns of the lost messages before it gets newer ones.
	deliveries, err := s.consume()
	if hasCode(err, amqp.InternalError) {
		s.abandonQueue()
	}
	if err != nil {
		return err
	}
	if err := s.reconcile(); err != nil {
		return err
	}
	up()
	return s.deliver(deliveries)
}

// claimQueue declares the node's queue if it is missing. It binds a quorum queue to the roster exchange, so that
// publishers can find and delete the queue if it nacks their messages.
func (s *session) claimQueue() error {
	if s.queue != "" {
		_, err := s.inspect()
		switch {
		case hasCode(err, amqp.NotFound):
			clear(s.bound) // the queue was deleted, with its messages and bindings
			s.queue = ""
		case err != nil:
			return err
		}
	}
	if s.queue == "" {
		if err := s.declareQueue(); err != nil {
			return fmt.Errorf("rabbitmq: declare the queue of the node: %w", rejection(err))
		}
	}
	// The roster exchange lets publishers find a queue that nacks their messages. Skip it in two cases. A classic queue
	// never nacks when it is full, because no policy overrides its drop-head. A queue with topic bindings is already
	// bound to the roster, and binding again would make a reconnect wait for the cluster's metadata store.
	if !s.quorum || len(s.bound) > 0 {
		return nil
	}
	if err := s.enroll(); err != nil {
		return fmt.Errorf("rabbitmq: bind the queue of the node to %s: %w", s.roster(), rejection(err))
	}
	return nil
}

// declareQueue declares the node's queue, always under a new name. A declaration that timed out can leave a queue
// record without Erlang processes, and that queue never works or expires. So declareQueue also deletes the queues of
// earlier attempts.
func (s *session) declareQueue() error {
	name, quorum := s.newQueueName(), !s.options.ClassicQueues && s.conn.needsQuorum()
	err := s.conn.do(func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(name, true, false, false, false, s.options.queueArguments(quorum))
		return err
	})
	if err != nil {
		if s.conn.IsClosed() { // the queue may exist; an ordinary refusal would close only the channel
			s.abandoned = append(s.abandoned, name)
		}
		return err
	}
	s.queue, s.quorum = name, quorum
	s.inbox.Store(&inbox{name: name})
	for _, old := range s.abandoned {
		// If the deletion fails, the queue remains, like the queue of a killed node.
		s.running.Go(func() { _ = s.deleteQueue(old) })
	}
	s.abandoned = nil
	return nil
}

// abandonQueue gives up a queue that exists but cannot be consumed. For example, a quorum queue never elects a leader
// if its broker has crashed just after the declaration. The next session declares a new queue, and reports the loss.
func (s *session) abandonQueue() {
	s.abandoned = append(s.abandoned, s.queue)
	s.queue = ""
	clear(s.bound)
}

// inspect returns the queue's message and consumer counts, with a passive declare. The message count omits
// unacknowledged deliveries.
func (s *session) inspect() (queue amqp.Queue, err error) {
	err = s.conn.do(func(channel *amqp.Channel) (err error) {
		queue, err = channel.QueueDeclarePassive(s.queue, true, false, false, false, nil)
		return err
	})
	if err != nil {
		return queue, fmt.Errorf("rabbitmq: look into the queue of the node: %w", rejection(err))
	}
	return queue, nil
}

// countBacklog records how many messages wait in the queue, so that the session knows when it has caught up.
func (s *session) countBacklog() error {
	queue, err := s.inspect()
	resumes := len(s.bound) > 0
	switch {
	case err != nil:
		return err
	case s.quorum && resumes && (queue.Consumers > 0 || queue.Messages == 0):
		// The counts are unreliable here. A quorum queue lists a consumer on a stopped broker until that broker
		// returns, and reports zeros while it has no leader.
		s.uncounted = true
	case !s.quorum && queue.Consumers > 0:
		return errConsumed
	default:
		s.waiting = queue.Messages
	}
	return nil
}

// consume counts the queue's messages and starts the consumer. The consumer must be the only active one, or this node's
// previous, dead connection would get some of the messages. Until the broker notices that dead connection, consume
// fails on a classic queue, and a quorum queue delays the deliveries.
func (s *session) consume() (<-chan amqp.Delivery, error) {
	err := s.countBacklog()
	if err != nil {
		return nil, err
	}
	if s.channel, err = s.conn.Channel(); err != nil {
		return nil, err
	}
	if err := s.channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	const autoAck, noLocal, noWait = false, false, false
	exclusive := !s.quorum
	deliveries, err := s.channel.Consume(s.queue, "", autoAck, exclusive, noLocal, noWait, nil)
	if err != nil {
		// An error about exclusive use is temporary: this node's dead connection still holds the queue.
		if hasCode(err, amqp.AccessRefused) && !strings.Contains(err.Error(), "exclusive") {
			err = rejection(err)
		}
		return nil, fmt.Errorf("rabbitmq: consume the queue of the node: %w", err)
	}
	return deliveries, nil
}

// deliver passes deliveries to the listeners and maintains the bindings, until the connection fails or the transport is
// closed.
func (s *session) deliver(deliveries <-chan amqp.Delivery) error {
	closes := s.channel.NotifyClose(make(chan *amqp.Error, 1))
	s.deliveries = deliveries
	s.acks = newAcknowledger(s.channel)
	defer s.acks.timer.Stop()
	s.quiet = time.NewTimer(markTimeout)
	defer s.quiet.Stop()
	rebind := time.NewTimer(rebindDelay)
	defer rebind.Stop()
	s.last, s.missing = "", cmp.Or(s.missing, s.last)
	switch {
	case s.uncounted:
		s.end = s.sendEndMark()
		defer s.end.stop()
	case s.waiting == 0:
		s.caughtUp()
	}
	for {
		select {
		case d, ok := <-deliveries:
			if !ok {
				return s.ended(closes)
			}
			s.dispatch(d)
		case <-s.acks.timer.C:
			s.acks.flush()
		case <-s.changed:
			if err := s.reconcile(); err != nil {
				return err
			}
		case <-rebind.C:
			if s.again {
				s.again = false
				s.changed.Give()
			}
			s.verifyEchoes()
			rebind.Reset(rebindDelay)
		case <-s.quiet.C:
			if s.waiting > 0 { // the messages counted at the start never arrive if the queue has dropped them
				queue, err := s.inspect()
				if err != nil {
					return err
				}
				if queue.Messages > 0 {
					return errNoMark
				}
				s.waiting = 0
				s.caughtUp()
			}
			s.quiet.Reset(markTimeout)
		case <-s.ctx.Done():
			_, _ = s.channel.QueueDelete(s.queue, false, false, false) // if this fails, the queue expires
			return broadcast.ErrClosed
		}
	}
}

// deliverDuring runs a request to the broker, and handles deliveries until it returns. Each request takes several round
// trips. If deliveries waited for those of many topics, this node's own messages would seem lost: see verifyEchoes.
// request runs on another goroutine, and may use only the connection and the queue's name.
func (s *session) deliverDuring(request func() error) error {
	done := make(chan error, 1)
	go func() { done <- request() }()
	for {
		select {
		case err := <-done:
			return err
		case d, ok := <-s.deliveries:
			if !ok {
				return <-done // deliver reports why the deliveries have ended
			}
			s.dispatch(d)
		}
	}
}

// dispatch handles one delivery.
func (s *session) dispatch(d amqp.Delivery) {
	s.quiet.Reset(markTimeout)
	switch {
	case d.Type == markType:
		s.takeMark(d)
	case isBusID(d.MessageId):
		s.take(d)
		s.acks.add(d)
	default:
		s.takePlain(d)
	}
	if s.waiting--; s.waiting == 0 {
		s.caughtUp()
	}
}

// verifyEchoes detects deleted bindings, by checking that this node's own messages have come back. It does nothing
// while the queue may still deliver to this node's previous connection. A missing message proves nothing then, and
// rebinding would report a recovery although the node receives nothing.
func (s *session) verifyEchoes() {
	if s.uncounted {
		return
	}
	for _, l := range s.all() {
		l.verify()
	}
}

// ended returns the reason why the delivery channel was closed.
func (s *session) ended(closes <-chan *amqp.Error) error {
	if !s.channel.IsClosed() {
		// The broker canceled the consumer, so the queue may have lost messages. Rebinding every topic reports that
		// loss.
		clear(s.bound)
		return errCancelled
	}
	return lossOf(closes)
}

// take passes one frame to its topic's listener, and records its message ID. After a reconnect, the redelivery of
// that ID proves that the queue has dropped nothing.
func (s *session) take(d amqp.Delivery) {
	if s.last = d.MessageId; s.last == s.missing {
		s.missing = ""
	}
	l := s.listener(d.Exchange)
	if l == nil {
		return
	}
	if number, own := s.publisher.ownNumber(d.MessageId); own {
		l.cameBack(number)
	}
	l.Frame(d.Body)
}

// takePlain passes another program's message to its topic's listener. It acknowledges that message at once, so that
// the latest frame remains the unacknowledged delivery.
func (s *session) takePlain(d amqp.Delivery) {
	s.last = cmp.Or(s.last, noProof)
	if l := s.listener(d.Exchange); l != nil {
		l.Frame(d.Body)
	}
	_ = d.Ack(false) // an error means a lost connection, which deliver notices
}

// takeMark handles a marker message: that of a Fence call, an endMark or a probe. Markers are transient and do not
// survive a broker restart. So a marker is acknowledged at once, and never serves as the unacknowledged latest
// delivery.
func (s *session) takeMark(d amqp.Delivery) {
	if s.end != nil && s.end.id == d.MessageId {
		s.end.stop()
		s.end, s.uncounted = nil, false
		s.caughtUp()
	}
	if l := s.listener(d.RoutingKey); l != nil {
		l.takeMark(d.MessageId)
	}
	_ = d.Ack(false) // an error means a lost connection, which deliver notices
}

// caughtUp tells the disconnected listeners that the messages from the outage have been delivered. It reports
// [broadcast.Trimmed] instead of [broadcast.Resumed] if the queue has dropped messages.
func (s *session) caughtUp() {
	reason := broadcast.Resumed
	if s.missing != "" {
		reason, s.missing = broadcast.Trimmed, ""
	}
	for _, l := range s.all() {
		if _, down := l.Status(); down && s.bound[l.exchange] {
			l.Flowing(reason)
		}
	}
}

// reconcile binds the queue to the exchange of each topic that has a listener, and unbinds it from other exchanges. It
// also starts the checks for deleted bindings that are due.
func (s *session) reconcile() error {
	for exchange := range s.bound {
		if s.listener(exchange) != nil {
			continue
		}
		delete(s.bound, exchange)
		err := s.deliverDuring(func() error { return s.unbind(exchange) })
		if err != nil && s.conn.IsClosed() {
			return err
		}
	}
	for _, l := range s.all() {
		if l.takeLost() {
			delete(s.bound, l.exchange)
		}
		if !s.bound[l.exchange] {
			switch err := s.bindListener(l); {
			case err == nil:
				s.rebound(l)
			case s.conn.IsClosed():
				return err
			default:
				l.cutOff(err)
				s.again = true
			}
		}
		if started, _ := l.Status(); !started && s.bound[l.exchange] {
			l.Flowing(broadcast.Resumed)
		}
		if err := s.checkBinding(l); err != nil {
			return err
		}
	}
	return nil
}

// checkBinding starts the timeout for this node's own message, if that message is overdue and the queue is empty.
func (s *session) checkBinding(l *fanoutListener) error {
	number, ok := l.overdue()
	if !ok {
		return nil
	}
	countIsReliable := !s.uncounted
	var queue amqp.Queue
	err := s.deliverDuring(func() (err error) {
		queue, err = s.inspect()
		return err
	})
	if err == nil && countIsReliable && queue.Messages == 0 {
		l.await(number)
	}
	return err
}

// bindListener binds the queue to a listener's exchange. Deliveries wait while a lost binding is restored, because the
// listener must learn of the loss before it gets newer messages.
func (s *session) bindListener(l *fanoutListener) error {
	if started, _ := l.Status(); started {
		return s.bind(l.exchange)
	}
	return s.deliverDuring(func() error { return s.bind(l.exchange) })
}

func (s *session) unbind(exchange string) error {
	return s.conn.do(func(channel *amqp.Channel) error { return channel.QueueUnbind(s.queue, "", exchange, nil) })
}

func (s *session) bind(exchange string) error {
	err := s.conn.do(func(channel *amqp.Channel) error {
		if err := channel.ExchangeDeclare(exchange, amqp.ExchangeFanout, true, false, false, false, nil); err != nil {
			return err
		}
		return channel.QueueBind(s.queue, "", exchange, false, nil)
	})
	if err != nil {
		return fmt.Errorf("rabbitmq: bind the queue of the node to %s: %w", exchange, rejection(err))
	}
	return nil
}

// rebound records that the queue is bound to a listener's exchange. The first binding lets Listen return. A later
// binding reports [broadcast.Trimmed], because messages were lost while the queue was unbound.
func (s *session) rebound(l *fanoutListener) {
	s.bound[l.exchange] = true
	l.cameBack(s.publisher.number.Load())
	l.Flowing(broadcast.Trimmed)
}

func hasCode(err error, code int) bool {
	answer, ok := errors.AsType[*amqp.Error](err)
	return ok && answer.Server && answer.Code == code
}
