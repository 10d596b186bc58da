package broadcast

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buffers"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/receipt"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Publish sends a message to every subscriber of its topic, and returns when the broker has accepted it. While the
// broker is unavailable, the message waits in the send queue and is retried, until ctx ends or Options.OutboxTimeout
// has passed. The caller may reuse the payload and the headers afterwards.
//
// If ctx ends while the message is being sent, Publish returns and the bus keeps sending the message, so that
// subscribers see no gap.
//
// The messages of one goroutine arrive in the order of publishing. Concurrent messages on a topic are batched into
// frames, and arrive in the order in which the bus queued them.
//
// A topic without a subscription stops its heartbeats about a minute (63 times Options.Heartbeat) after its last
// message. The bus keeps memory for each topic until Close, so put user IDs in the payload, not in the topic.
//
// If the outcome is unknown, the error wraps [ErrUndelivered] and the error of the context or the transport. If the
// message was not sent, the error is [ErrOutboxFull], [ErrTooLarge], [ErrInvalidMessage] or [ErrClosed].
func (b *Bus) Publish(ctx context.Context, m Message) error {
	ctx, span, l, err := b.prepare(ctx, &m)
	if err == nil {
		err = l.publish(ctx, &m)
	}
	if err == nil {
		b.counters.published.Add(1)
	}
	b.endSpan(span, m.Seq, len(m.Payload), err)
	return err
}

// Enqueue adds a message to the send queue and returns without waiting for the broker. It never blocks. Use it to send
// many messages from one goroutine, because queued messages are batched into few frames.
//
// A message that cannot be sent within Options.OutboxTimeout is dropped. The bus logs the drop and counts it in
// [Stats]. [Bus.Flush] returns an error, and subscribers get a gap.
//
// If the message was not queued, the error is [ErrOutboxFull], [ErrTooLarge], [ErrInvalidMessage] or [ErrClosed].
func (b *Bus) Enqueue(ctx context.Context, m Message) error {
	_, span, l, err := b.prepare(ctx, &m)
	if err == nil {
		err = l.enqueue(&m, span, receipt.Of(ctx))
	}
	if err != nil {
		span.End(err)
		return err
	}
	b.counters.enqueued.Add(1)
	return nil
}

// prepare starts the publish span, validates the message, and adds its time and trace headers. It returns the lane that
// sends the message's topic.
func (b *Bus) prepare(ctx context.Context, m *Message) (_ context.Context, span telemetry.Publish, l *lane, err error) {
	if known, ok := b.lanes.Load(m.Topic); ok {
		l = known.(*lane)
		m.Topic = l.topic
	} else {
		// The lane and the telemetry retain the topic, but the caller may reuse the string's memory.
		m.Topic = strings.Clone(m.Topic)
	}
	ctx, span = b.telemetry.Load().StartPublish(ctx, b.destination(m.Topic), 1)
	span.SetServer(b.broker)
	if err = validateMessage(m); err != nil {
		return ctx, span, nil, err
	}
	m.Time = time.Now()
	m.Headers = span.Headers(m.Headers, func(headers map[string]string) bool {
		traced := Message{Topic: m.Topic, Type: m.Type, Headers: headers, Payload: m.Payload}
		size := recordSizeHint(&traced)
		return validateMessage(&traced) == nil && (size <= fitsAnywhere || size <= b.MaxPayload(m.Topic)+maxRecordLead)
	})
	if l == nil {
		l, err = b.lane(m.Topic)
	}
	return ctx, span, l, err
}

// publish sends a message and waits until the broker has accepted it.
func (l *lane) publish(ctx context.Context, m *Message) error {
	if ctx.Err() != nil {
		// Fail before the message gets a sequence number. Subscribers would report an unused number as a gap.
		return l.undelivered(background.Cause(ctx))
	}
	buffer := buffers.Records.GetSized(recordSizeHint(m))
	record := appendRecord((*buffer)[:0], m)
	if err := l.admit(record); err != nil {
		buffers.Records.Put(buffer, record)
		return err
	}
	l.mu.Lock()
	switch {
	case l.closed:
		l.mu.Unlock()
		l.bus.outbox.release(1, len(record))
		buffers.Records.Put(buffer, record)
		return ErrClosed
	case !l.busy:
		l.busy = true
		l.sequence++
		m.Seq = l.sequence
		l.mu.Unlock()
		err := l.sendAlone(ctx, m.Seq, record)
		buffers.Records.Put(buffer, record)
		return err
	default:
		o := l.outgoing(record)
		o.done = make(chan error, 1)
		l.queue.pushBack(o)
		l.mu.Unlock()
		err := l.await(ctx, o)
		if err == nil {
			m.Seq = o.seq
			buffers.Records.Put(buffer, record) // after an error, the lane may still be sending the record
		}
		return err
	}
}

// enqueue adds a message to the send queue and returns at once. span ends when the message is sent or dropped.
func (l *lane) enqueue(m *Message, span telemetry.Publish, finished receipt.Func) error {
	record := appendRecord(make([]byte, 0, recordSizeHint(m)), m)
	if err := l.admit(record); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		l.bus.outbox.release(1, len(record))
		return ErrClosed
	}
	o := l.outgoing(record)
	o.span, o.payload, o.receipt = span, len(m.Payload), finished
	l.queue.pushBack(o)
	l.startLocked()
	return nil
}

// sendAlone sends one message on the publisher's goroutine, which saves a hand-off to another goroutine. The caller has
// set l.busy, and sendAlone releases the lane.
//
// The message already has its sequence number, and subscribers would report a missing number as a gap. So if the broker
// is unavailable or ctx ends, a background goroutine keeps retrying the frame.
func (l *lane) sendAlone(ctx context.Context, first uint64, record []byte) error {
	buffer := buffers.Frames.Get()
	frame := appendDataStart(append((*buffer)[:0], l.dataLead...), first, 1)
	frame = l.seal(appendSizedRecord(frame, record))
	sending, cancel := context.WithTimeout(ctx, sendTimeout)
	err := l.send(sending, Frame{Topic: l.topic, Data: frame})
	cancel()
	if err != nil && retryable(err) {
		o := l.outgoing(record)
		// The caller reuses the record's buffer, so drop the reference. The retry needs only the frame.
		o.record, o.done, o.tried = nil, make(chan error, 1), true
		repeat := func(failure error) {
			l.bus.running.Go(func() {
				l.deliver(Frame{Topic: l.topic, Data: frame}, first, []*outgoing{o}, failure)
				buffers.Frames.Put(buffer, frame)
				l.run()
			})
		}
		if ctx.Err() == nil {
			repeat(err)
			return l.await(ctx, o)
		}
		repeat(errInterrupted)
	} else {
		l.bus.outbox.release(1, len(record))
		if errors.Is(err, ErrTooLarge) {
			l.takeBack(first, 1)
		}
		l.news()
		l.yield()
		buffers.Frames.Put(buffer, frame)
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil && !errors.Is(err, background.Cause(ctx)) {
		err = plumbing.Overdue(ctx, err)
	}
	return l.undelivered(err)
}

// await waits until a queued message has been sent or has failed, or until ctx ends.
func (l *lane) await(ctx context.Context, o *outgoing) error {
	select {
	case err := <-o.done:
		return err
	case <-ctx.Done():
	}
	l.mu.Lock()
	o.gone = true
	l.dropIfAbandonedLocked(o)
	trouble := l.trouble
	l.mu.Unlock()
	select {
	case err := <-o.done:
		return err
	default:
	}
	return l.undelivered(plumbing.Overdue(ctx, trouble))
}

// run sends the queued messages, and any heartbeat that is due, until the queue is empty. It then releases the lane.
func (l *lane) run() {
	var batch []*outgoing
	buffer := buffers.Frames.Get()
	frame := *buffer
	for {
		l.sendHeartbeat(l.bus.beating, false)
		var first uint64
		if batch, first = l.take(batch[:0]); batch == nil {
			buffers.Frames.Put(buffer, frame)
			return
		}
		frame = appendDataStart(append(frame[:0], l.dataLead...), first, len(batch))
		for _, o := range batch {
			frame = appendSizedRecord(frame, o.record)
		}
		frame = l.seal(frame)
		l.deliver(Frame{Topic: l.topic, Data: frame}, first, batch, nil)
	}
}

// seal completes a frame with its trailer and checksum. The caller must have set l.busy.
func (l *lane) seal(frame []byte) []byte {
	frame = binary.AppendUvarint(frame, uint64(time.Since(l.settled).Microseconds()))
	return seal(binary.AppendUvarint(frame, l.bus.capabilities.database))
}

// send passes a frame to the transport, and records the result for Bus.SendError. It does not record a failure if ctx
// ended within slowSend, which says nothing about the broker. If the transport does not echo frames, send also delivers
// the frame to this bus's own subscriptions.
func (l *lane) send(ctx context.Context, frame Frame) error {
	began := time.Now()
	err := l.bus.options.Transport.Send(ctx, frame)
	if err != nil && ctx.Err() != nil && time.Since(began) < slowSend {
		return err
	}
	if err == nil || errors.Is(err, ErrTooLarge) {
		l.sendErr.Store(nil)
	} else {
		l.sendErr.Store(new(err))
	}
	if err != nil {
		l.bus.counters.sendErrors.Add(1)
		return err
	}
	l.bus.counters.framesSent.Add(1)
	l.bus.loopBack(frame)
	return nil
}

// loopBack delivers a sent frame to this bus's own subscriptions, unless the transport echoes frames to their sender.
func (b *Bus) loopBack(frame Frame) {
	if b.capabilities.Echo {
		return
	}
	if r, ok := b.receivers.Load(frame.Topic); ok {
		r.(*receiver).Frame(bytes.Clone(frame.Data))
	}
}

// endSpan ends the publish span of a message. It records the message's ID only on success, because the sequence number
// of a failed message may be reused.
func (b *Bus) endSpan(span telemetry.Publish, seq uint64, size int, err error) {
	if err == nil && span.Recording() {
		span.SetMessage(Message{Origin: b.options.Origin, Epoch: b.epoch, Seq: seq}.ID(), size)
	}
	span.End(err)
}
