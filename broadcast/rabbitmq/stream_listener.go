package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// streamOffset names both the consumer argument that sets the start offset, and the header with a delivery's offset.
const streamOffset = "x-stream-offset"

// ownEntries is how many offsets may be missing between two deliveries although no message is lost. Each segment of a
// stream begins with an internal entry of the broker, which has an offset but is not delivered.
const ownEntries = 1

var (
	errNoStream = errors.New("rabbitmq: the stream is missing")
	errPosition = errors.New("rabbitmq: the stream does not have what was read last: it was made anew, or lost its end")
	errNoOffset = errors.New("rabbitmq: a delivery without an offset: there is a queue by the name of the stream")
)

// streamListener consumes the stream of one topic on its own goroutine, and remembers its offset across reconnects.
type streamListener struct {
	*listen.State
	transport *streams
	topic     string

	// Only the goroutine of run uses these fields.
	lossy    bool   // messages may have been lost, and the next delivery must tell the receiver
	placed   bool   // the fields below are set, so a new consumer can resume
	position int64  // the offset of the last message read
	anchor   int64  // the offset of the last frame or marker read; only plain messages follow up to position
	identity string // the ID of the message at anchor; another ID at that offset reveals a recreated stream
}

// run reads the stream until the listener is closed.
func (l *streamListener) run() {
	var pause background.Backoff
	for l.Ctx.Err() == nil {
		l.CutOff(l.read(pause.Reset))
		pause.Wait(l.Ctx)
	}
}

// read consumes the stream until an error occurs. It calls up when the listener has caught up.
func (l *streamListener) read(up func()) error {
	conn, err := l.transport.consumer.get(l.Ctx)
	if err != nil {
		return err
	}
	if err := l.transport.declare(conn, l.topic); err != nil {
		return fmt.Errorf("rabbitmq: declare the stream of topic %q: %w", l.topic, rejection(err))
	}
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	defer channel.Close()
	deliveries, err := l.consume(channel)
	if err != nil {
		// Only AccessRefused is permanent. A stream that is being created, for example, refuses consumers until it has
		// a replica.
		if hasCode(err, amqp.AccessRefused) {
			err = rejection(err)
		}
		return fmt.Errorf("rabbitmq: consume the stream of topic %q: %w", l.topic, err)
	}
	mark := rand.Text()
	// Publish the marker message on the publisher's connection, not on this one. During a memory or disk alarm, the
	// broker stops reading from connections that publish. It would then get no acknowledgements from this consumer, and
	// stop delivering.
	ctx, cancel := context.WithCancel(l.Ctx)
	defer cancel()
	sent := make(chan error, 1)
	if !l.transport.running.Go(func() { sent <- l.transport.publisher.mark(ctx, l.topic, mark) }) {
		return broadcast.ErrClosed
	}
	return l.deliver(channel, deliveries, mark, sent, up)
}

// consume starts a consumer at the anchor, so that take can check that the stream still has that message.
// Without a known offset, it starts at the end of the stream.
func (l *streamListener) consume(channel *amqp.Channel) (<-chan amqp.Delivery, error) {
	if err := channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	arguments := amqp.Table{streamOffset: "next"}
	if l.placed {
		arguments[streamOffset] = l.anchor
	}
	const autoAck, exclusive, noLocal, noWait = false, false, false, false
	deliveries, err := channel.Consume(l.transport.exchange(l.topic), "", autoAck, exclusive, noLocal, noWait, arguments)
	if err != nil {
		return nil, err
	}
	// The broker confirms the consumer before it has resolved the start offset. Its reply to a second request, Qos,
	// comes after that.
	return deliveries, channel.Qos(prefetch, 0, false)
}

// deliver passes the stream's messages to the receiver, until an error occurs. mark is the ID of a marker message that
// is being published; when it arrives, the listener has caught up. sent receives the result of publishing the marker.
func (l *streamListener) deliver(channel *amqp.Channel, deliveries <-chan amqp.Delivery, mark string, sent <-chan error, up func()) error {
	closes := channel.NotifyClose(make(chan *amqp.Error, 1))
	acks := newAcknowledger(channel)
	defer acks.timer.Stop()
	stuck := time.NewTimer(markTimeout)
	stuck.Stop()
	stored := false // the broker has confirmed the marker message
	defer stuck.Stop()
	anything := false
	for {
		select {
		case d, ok := <-deliveries:
			if !ok {
				return l.ended(channel, closes)
			}
			if stored && mark != "" {
				stuck.Reset(markTimeout)
			}
			if err := l.take(d, !anything); err != nil {
				return err
			}
			anything = true
			if d.Type == markType && d.MessageId == mark {
				mark = ""
				stuck.Stop()
				l.Flowing(broadcast.Resumed) // all messages from before the marker have been delivered
				up()
			}
			acks.add(d)
		case err := <-sent:
			if err != nil {
				return err
			}
			if stored = true; mark != "" {
				stuck.Reset(markTimeout)
			}
		case <-acks.timer.C:
			acks.flush()
		case <-stuck.C:
			if l.placed && !anything {
				l.displace()
				return errPosition
			}
			return errNoMark
		case <-l.Ctx.Done():
			return broadcast.ErrClosed
		}
	}
}

// ended returns the reason why the delivery channel was closed.
func (l *streamListener) ended(channel *amqp.Channel, closes <-chan *amqp.Error) error {
	if channel.IsClosed() {
		return lossOf(closes)
	}
	l.displace() // the broker canceled the consumer, so the stream is gone
	return errCancelled
}

// displace forgets the listener's offset. The next consumer starts at the end of the stream, and reports the skipped
// messages as lost.
func (l *streamListener) displace() {
	l.placed, l.lossy = false, true
}

// take passes one delivery to the receiver, and reports skipped offsets as a loss. The first delivery of a resumed
// consumer must repeat the message at the anchor; otherwise messages were lost.
func (l *streamListener) take(d amqp.Delivery, first bool) error {
	offset, ok := d.Headers[streamOffset].(int64)
	if !ok {
		return fmt.Errorf("%w: %w", broadcast.ErrRejected, errNoOffset)
	}
	plain := !isBusID(d.MessageId)
	if l.placed {
		reread := offset <= l.position
		switch {
		case first && offset == l.anchor && d.MessageId == l.identity && !plain:
			return nil
		case !first && reread && plain:
			return nil
		case first, reread, offset > l.position+1+ownEntries:
			l.lossy = true
		}
	}
	l.placed, l.position = true, offset
	if first || !plain { // a plain message serves as the anchor only until the consumer's marker arrives
		l.anchor, l.identity = offset, d.MessageId
	}
	if l.lossy {
		l.lossy = false
		if started, _ := l.Status(); started {
			l.Flowing(broadcast.Trimmed)
		}
	}
	if d.Type != markType {
		l.Frame(d.Body)
	}
	return nil
}
