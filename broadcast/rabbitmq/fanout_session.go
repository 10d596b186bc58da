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
	checkPeriod = 5 * time.Second // at least, between two checks of a topic's binding
	echoTimeout = time.Second     // for a message that has left the queue to arrive
	rebindDelay = time.Second     // before a binding that failed is tried again
)

// session is one connection that consumes the queue. It never publishes. During an alarm the broker stops reading from
// connections that publish, acknowledgements included, and what waits in the queue would stay there. Everything about a session
// happens on the goroutine of run.
type session struct {
	*fanout
	conn    *connection
	channel *amqp.Channel

	waiting   int      // how many messages of those that were in the queue at the start are still to come
	uncounted bool     // that number is unknown, and the delivery may not even have begun
	end       *endMark // ends that state
	again     bool     // a binding has failed and must be tried again
}

// serve holds one session until it is lost. It calls up when messages are being delivered.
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
	// Consuming comes first, because a topic is live once it is bound. What is bound anew is told so before deliver begins.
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

// claimQueue makes sure that the node has a queue, and that publishers can evict it.
func (s *session) claimQueue() error {
	if s.queue != "" {
		_, err := s.inspect()
		switch {
		case hasCode(err, amqp.NotFound):
			clear(s.bound) // it was deleted, and what was in it is lost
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
	// No policy overrides the drop-head of a classic queue. A queue with topics is enrolled already, and resuming it must
	// not wait for the cluster's metadata store.
	if !s.quorum || len(s.bound) > 0 {
		return nil
	}
	if err := s.enroll(); err != nil {
		return fmt.Errorf("rabbitmq: bind the queue of the node to %s: %w", s.roster(), rejection(err))
	}
	return nil
}

// declareQueue makes a queue with a new name. An earlier name may belong to a queue that will never work: a declaration
// that timed out can leave a record without processes. Such a queue never expires, so it is deleted.
func (s *session) declareQueue() error {
	name, quorum := s.newQueueName(), !s.options.ClassicQueues && s.conn.needsQuorum()
	err := s.conn.do(func(channel *amqp.Channel) error {
		_, err := channel.QueueDeclare(name, true, false, false, false, s.options.queueArguments(quorum))
		return err
	})
	if err != nil {
		if s.conn.IsClosed() { // a plain refusal closes only the channel
			s.abandoned = append(s.abandoned, name)
		}
		return err
	}
	s.queue, s.quorum = name, quorum
	s.inbox.Store(&inbox{name: name})
	for _, old := range s.abandoned {
		s.running.Go(func() { _ = s.deleteQueue(old) }) // after a failure it is like the queue of a killed node
	}
	s.abandoned = nil
	return nil
}

// abandonQueue gives up a queue that the broker has but cannot serve. For example, a queue never elects a leader if its
// broker has crashed just after the declaration. The next session makes a new queue, and reports the loss.
func (s *session) abandonQueue() {
	s.abandoned = append(s.abandoned, s.queue)
	s.queue = ""
	clear(s.bound)
}

// inspect returns the state of the queue. Its count of messages omits those that are on their way to a consumer.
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

// countBacklog finds out how many messages wait in the queue.
func (s *session) countBacklog() error {
	queue, err := s.inspect()
	resumes := len(s.bound) > 0
	switch {
	case err != nil:
		return err
	case s.quorum && resumes && (queue.Consumers > 0 || queue.Messages == 0):
		// A quorum queue lists the consumer on a stopped broker until that returns. Without a leader it reports zeros.
		s.uncounted = true
	case !s.quorum && queue.Consumers > 0:
		return errConsumed
	default:
		s.waiting = queue.Messages
	}
	return nil
}

// consume counts what waits in the queue and begins the delivery. A dead connection of this node must not take a share
// of it. Until the broker has noticed that connection, consume fails, or a quorum queue delays the delivery.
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
		if hasCode(err, amqp.AccessRefused) && !strings.Contains(err.Error(), "exclusive") { // that is the dead connection
			err = rejection(err)
		}
		return nil, fmt.Errorf("rabbitmq: consume the queue of the node: %w", err)
	}
	return deliveries, nil
}

// deliver hands over what comes until the session is lost or the transport closed.
func (s *session) deliver(deliveries <-chan amqp.Delivery) error {
	closes := s.channel.NotifyClose(make(chan *amqp.Error, 1))
	acks := newAcknowledger(s.channel)
	defer acks.timer.Stop()
	quiet := time.NewTimer(markTimeout)
	defer quiet.Stop()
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
			quiet.Reset(markTimeout)
			if d.Type == markType {
				s.takeMark(d)
			} else {
				s.take(d)
				acks.add(d)
			}
			if s.waiting--; s.waiting == 0 {
				s.caughtUp()
			}
		case <-acks.timer.C:
			acks.flush()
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
		case <-quiet.C:
			if s.waiting > 0 { // messages may leave the queue by a limit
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
			quiet.Reset(markTimeout)
		case <-s.ctx.Done():
			_, _ = s.channel.QueueDelete(s.queue, false, false, false) // if that fails it expires
			return broadcast.ErrClosed
		}
	}
}

// verifyEchoes finds the bindings that are lost. A missing echo proves nothing while the queue may still deliver to an
// earlier connection, and binding again would close the gap of a node that receives nothing.
func (s *session) verifyEchoes() {
	if s.uncounted {
		return
	}
	for _, l := range s.all() {
		l.verify()
	}
}

// ended says why the deliveries have ended.
func (s *session) ended(closes <-chan *amqp.Error) error {
	if !s.channel.IsClosed() {
		// It was the broker's will. What the queue has lost meanwhile nobody knows.
		clear(s.bound)
		return errCancelled
	}
	return lossOf(closes)
}

// take hands over one delivery.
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

// takeMark handles the mark of a fence, an end mark or a probe. A mark does not survive a restart of the broker, so it cannot serve as the latest delivery.
func (s *session) takeMark(d amqp.Delivery) {
	if s.end != nil && s.end.id == d.MessageId {
		s.end.stop()
		s.end, s.uncounted = nil, false
		s.caughtUp()
	}
	if l := s.listener(d.RoutingKey); l != nil {
		l.takeMark(d.MessageId)
	}
	_ = d.Ack(false) // an error means that the connection is lost, which the end of the deliveries tells
}

// caughtUp tells the listeners that were cut off that the queue has been read, and whether it had dropped messages.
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

// reconcile binds the queue to the topics that are listened on, unbinds it from the others, and checks the bindings that are due.
func (s *session) reconcile() error {
	for exchange := range s.bound {
		if s.listener(exchange) != nil {
			continue
		}
		delete(s.bound, exchange)
		err := s.conn.do(func(channel *amqp.Channel) error { return channel.QueueUnbind(s.queue, "", exchange, nil) })
		if err != nil && s.conn.IsClosed() {
			return err
		}
	}
	for _, l := range s.all() {
		if l.takeLost() {
			delete(s.bound, l.exchange)
		}
		if !s.bound[l.exchange] {
			switch err := s.bind(l.exchange); {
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
		if number, ok := l.overdue(); ok {
			queue, err := s.inspect()
			if err != nil {
				return err
			}
			if queue.Messages == 0 && !s.uncounted {
				l.await(number)
			}
		}
	}
	return nil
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

// rebound notes that the queue is bound to a listener's exchange: for the first time, or again after messages were lost.
func (s *session) rebound(l *fanoutListener) {
	s.bound[l.exchange] = true
	l.cameBack(s.publisher.number.Load())
	l.Flowing(broadcast.Trimmed)
}

func hasCode(err error, code int) bool {
	answer, ok := errors.AsType[*amqp.Error](err)
	return ok && answer.Server && answer.Code == code
}
