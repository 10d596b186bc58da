package rabbitmq

import (
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	prefetch = 128                   // the most unacknowledged deliveries that the broker sends to a consumer
	ackCount = prefetch / 4          // how many deliveries are acknowledged in one batch
	ackDelay = 20 * time.Millisecond // how long a smaller batch waits for its acknowledgement

	markTimeout = 10 * time.Second // the wait for a marker message, or for a delivery from a nonempty queue

	// markType is the AMQP type of a marker message ("mark"). A node publishes a marker to a queue or stream that it
	// consumes. When the marker arrives, all earlier messages have been delivered.
	markType = "nearcache-mark"
)

var (
	errCancelled = errors.New("rabbitmq: the broker ended the delivery: the queue was deleted, or its node is unavailable")
	errConsumed  = errors.New("rabbitmq: the broker has not yet noticed that the last connection to the queue is dead")
	errNoMark    = errors.New("rabbitmq: the broker does not deliver what it has stored")
)

// acknowledger acknowledges deliveries in batches. It never acknowledges the latest delivery, so the broker redelivers
// that message after a reconnect. A queue drops its oldest messages first, so the redelivery proves that the queue has
// dropped nothing.
type acknowledger struct {
	channel *amqp.Channel
	timer   *time.Timer // fires when the current batch is due
	count   int         // deliveries since the last acknowledgement
	tag     uint64      // the delivery tag of the latest delivery
	before  uint64      // the previous delivery's tag; not tag-1 after a marker or a plain message
}

func newAcknowledger(channel *amqp.Channel) *acknowledger {
	a := &acknowledger{channel: channel, timer: time.NewTimer(ackDelay)}
	a.timer.Stop()
	return a
}

func (a *acknowledger) add(d amqp.Delivery) {
	a.before, a.tag = a.tag, d.DeliveryTag
	switch a.count++; a.count {
	case 1:
		a.timer.Reset(ackDelay)
	case ackCount:
		a.flush()
	}
}

func (a *acknowledger) flush() {
	if a.count > 0 && a.before > 0 {
		// An error means a lost connection, which the consumer notices when its deliveries end.
		_ = a.channel.Ack(a.before, true)
	}
	a.count = 0
}

// lossOf returns errLost, with the broker's reason for closing the channel if there is one.
func lossOf(closes <-chan *amqp.Error) error {
	select {
	case reason := <-closes:
		if reason != nil {
			return fmt.Errorf("%w: %w", errLost, reason)
		}
	default:
	}
	return errLost
}
