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
	"github.com/go-nearcache/nearcache/internal/background"
)

// streamOffset is the name of a consumer's argument, where to begin, and of a delivery's header, its place in the stream.
const streamOffset = "x-stream-offset"

// ownEntries is how many offsets may be missing between two deliveries although nothing is lost: each segment of a
// stream begins with an entry of the broker's own.
const ownEntries = 1

var (
	errNoStream = errors.New("rabbitmq: the stream is missing")
	errPosition = errors.New("rabbitmq: the stream does not have what was read last: it was made anew, or lost its end")
	errNoOffset = errors.New("rabbitmq: a delivery without an offset: there is a queue by the name of the stream")
)

// streamListener is one topic, and the goroutine that reads it.
type streamListener struct {
	*listen.State
	transport *streams
	topic     string

	// Of the goroutine of run only.
	lossy    bool   // something may be lost between what was read last and what comes next
	placed   bool   // position and identity are known
	position int64  // of the message read last
	identity string // its ID, by which a stream that was made anew is told apart
}

// run reads the stream until the listener is closed.
func (l *streamListener) run() {
	var pause background.Backoff
	for l.Ctx.Err() == nil {
		l.CutOff(l.read(pause.Reset))
		pause.Wait(l.Ctx)
	}
}

// read consumes the stream until that fails. It calls up when something has been delivered.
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
		if hasCode(err, amqp.AccessRefused) { // other refusals pass: a stream that is just being made has no replica to read
			err = rejection(err)
		}
		return fmt.Errorf("rabbitmq: consume the stream of topic %q: %w", l.topic, err)
	}
	mark := rand.Text()
	// Another connection sends it. During an alarm the broker stops reading from connections that publish: acknowledgements would not get
	// through, and what is stored would not be delivered.
	ctx, cancel := context.WithCancel(l.Ctx)
	defer cancel()
	sent := make(chan error, 1)
	if !l.transport.running.Go(func() { sent <- l.transport.publisher.mark(ctx, l.topic, mark) }) {
		return broadcast.ErrClosed
	}
	return l.deliver(channel, deliveries, mark, sent, up)
}

// consume begins at what was read last, to see that it is still there, or else at the end.
func (l *streamListener) consume(channel *amqp.Channel) (<-chan amqp.Delivery, error) {
	if err := channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	arguments := amqp.Table{streamOffset: "next"}
	if l.placed {
		arguments[streamOffset] = l.position
	}
	const autoAck, exclusive, noLocal, noWait = false, false, false, false
	deliveries, err := channel.Consume(l.transport.exchange(l.topic), "", autoAck, exclusive, noLocal, noWait, arguments)
	if err != nil {
		return nil, err
	}
	// The broker answers before it has found the place in the stream. The answer to another request comes after that.
	return deliveries, channel.Qos(prefetch, 0, false)
}

// deliver hands over what comes. mark is the ID of a message that is being put into the stream after consuming has begun, and
// sent tells when it is there.
func (l *streamListener) deliver(channel *amqp.Channel, deliveries <-chan amqp.Delivery, mark string, sent <-chan error, up func()) error {
	closes := channel.NotifyClose(make(chan *amqp.Error, 1))
	acks := newAcknowledger(channel)
	defer acks.timer.Stop()
	stuck := time.NewTimer(markTimeout)
	stuck.Stop()
	stored := false // the mark is in the stream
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
				l.Flowing(broadcast.Resumed) // everything that was stored when reading began has been delivered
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

// ended says why the deliveries have ended.
func (l *streamListener) ended(channel *amqp.Channel, closes <-chan *amqp.Error) error {
	if channel.IsClosed() {
		return lossOf(closes)
	}
	l.displace() // it was the broker's will: the stream is gone
	return errCancelled
}

// displace gives up the position: reading goes on at the end, and what lies between is lost.
func (l *streamListener) displace() {
	l.placed, l.lossy = false, true
}

// take hands over one delivery. The first one after a new start should be what was read last.
func (l *streamListener) take(d amqp.Delivery, first bool) error {
	offset, ok := d.Headers[streamOffset].(int64)
	if !ok {
		return fmt.Errorf("%w: %w", broadcast.ErrRejected, errNoOffset)
	}
	if l.placed {
		switch {
		case first && offset == l.position && d.MessageId == l.identity:
			return nil
		case first, offset > l.position+1+ownEntries:
			l.lossy = true
		}
	}
	l.placed, l.position, l.identity = true, offset, d.MessageId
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
