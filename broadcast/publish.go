package broadcast

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buffers"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/receipt"
	"github.com/go-nearcache/nearcache/telemetry"
)

// This file follows a message from Publish or Enqueue to the transport, in call order:
//
//	Publish, idle sender:  prepare → publish → sendInline → send
//	Publish, busy sender:  prepare → publish → (send queue) → sendQueued → sendWithRetries → send
//	Enqueue:               prepare → enqueue → (send queue) → sendQueued → sendWithRetries → send
//
// send passes the frame to Transport.Send. On each subscriber's node, the transport then calls receiver.Frame, where
// receive.go continues. If the transport does not echo frames, loopBack makes that call for the publisher's own bus.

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
// Check an error in this order, because a broker's refusal also wraps ErrUndelivered:
//
//   - [ErrOutboxFull], [ErrTooLarge] or [ErrRejected]: the bus or the broker refused the message. It was not sent,
//     unless an earlier attempt reached the broker without being acknowledged.
//   - [ErrUndelivered]: the message may have been sent. The error also wraps ErrClosed, or the error of the context or
//     the transport.
//   - [ErrInvalidMessage] or [ErrClosed]: the message was not sent.
func (b *Bus) Publish(ctx context.Context, m Message) error {
	ctx, span, s, err := b.prepare(ctx, &m)
	if err == nil {
		err = s.publish(ctx, &m)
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
	_, span, s, err := b.prepare(ctx, &m)
	if err == nil {
		err = s.enqueue(&m, span, receipt.Of(ctx))
	}
	if err != nil {
		span.End(err)
		return err
	}
	b.counters.enqueued.Add(1)
	return nil
}

// prepare starts the publish span, validates the message, and adds its time and trace headers. It returns the sender
// of the message's topic.
func (b *Bus) prepare(ctx context.Context, m *Message) (context.Context, telemetry.Publish, *sender, error) {
	var s *sender
	if known, ok := b.senders.Load(m.Topic); ok {
		s = known.(*sender)
		m.Topic = s.topic
	} else {
		// The sender and the telemetry retain the topic, but the caller may reuse the string's memory.
		m.Topic = strings.Clone(m.Topic)
	}
	ctx, span := b.telemetry.Load().StartPublish(ctx, b.destination(m.Topic), 1)
	span.SetServer(b.broker)
	if err := validateMessage(m); err != nil {
		return ctx, span, nil, err
	}
	m.Time = time.Now()
	m.Headers = span.Headers(m.Headers, func(headers map[string]string) bool { return b.fitsWithHeaders(m, headers) })
	if s != nil {
		return ctx, span, s, nil
	}
	s, err := b.senderFor(m.Topic)
	return ctx, span, s, err
}

// publish encodes a message, and waits until the broker has accepted it. An idle sender sends the message at once. A
// busy sender queues it for the next frame.
func (s *sender) publish(ctx context.Context, m *Message) error {
	if ctx.Err() != nil {
		// Fail before the message gets a sequence number. Subscribers would report an unused number as a gap.
		return s.undelivered(background.Cause(ctx))
	}
	buffer := buffers.Records.GetSized(recordSizeHint(m))
	record := appendRecord((*buffer)[:0], m)
	if err := s.reserve(record); err != nil {
		buffers.Records.Put(buffer, record)
		return err
	}
	s.mu.Lock()
	switch {
	case s.closed:
		s.mu.Unlock()
		s.bus.outbox.release(1, len(record))
		buffers.Records.Put(buffer, record)
		return ErrClosed
	case !s.busy:
		s.busy = true
		s.sequence++
		m.Seq = s.sequence
		s.mu.Unlock()
		err := s.sendInline(ctx, m.Seq, record)
		buffers.Records.Put(buffer, record)
		return err
	default:
		queued := s.newQueuedMessage(record)
		queued.done = make(chan error, 1)
		s.queue.pushBack(queued)
		s.mu.Unlock()
		err := s.await(ctx, queued)
		if err == nil {
			m.Seq = queued.seq
			buffers.Records.Put(buffer, record) // after an error, the sender may still be sending the record
		}
		return err
	}
}

// enqueue adds a message to the send queue and returns at once. span ends when the message is sent or dropped.
func (s *sender) enqueue(m *Message, span telemetry.Publish, finished receipt.Func) error {
	record := appendRecord(make([]byte, 0, recordSizeHint(m)), m)
	if err := s.reserve(record); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		s.bus.outbox.release(1, len(record))
		return ErrClosed
	}
	queued := s.newQueuedMessage(record)
	queued.span = span
	queued.payloadSize = len(m.Payload)
	queued.receipt = finished
	s.queue.pushBack(queued)
	s.startLocked()
	return nil
}

// sendInline sends one message on the publisher's goroutine, which saves a hand-off to another goroutine. The caller
// holds s.busy. sendInline releases it, or passes it to the goroutine that retries the frame.
func (s *sender) sendInline(ctx context.Context, seq uint64, record []byte) error {
	buffer := buffers.Frames.Get()
	frame := s.startDataFrame(*buffer, seq, 1)
	frame = appendSizedRecord(frame, record)
	frame = s.seal(frame)
	sending, cancel := context.WithTimeout(ctx, sendTimeout)
	err := s.send(sending, Frame{Topic: s.topic, Data: frame})
	cancel()

	if err != nil && retryable(err) {
		// The message has its sequence number, and subscribers would report a missing number as a gap. So the retries
		// go on even if the publisher has stopped waiting.
		if ctx.Err() != nil {
			s.retryInBackground(buffer, frame, seq, record, errInterrupted)
			return s.inlineError(ctx, err)
		}
		queued := s.retryInBackground(buffer, frame, seq, record, err)
		return s.await(ctx, queued)
	}

	s.bus.outbox.release(1, len(record))
	if errors.Is(err, ErrTooLarge) {
		s.reuseSequence(seq, 1)
	}
	s.frameFinished()
	s.clearBusy()
	buffers.Frames.Put(buffer, frame)
	if err != nil {
		return s.inlineError(ctx, err)
	}
	return nil
}

// inlineError returns the error of Publish for a failed send. If ctx has ended, the error also wraps its cause.
func (s *sender) inlineError(ctx context.Context, err error) error {
	if ctx.Err() != nil && !errors.Is(err, background.Cause(ctx)) {
		err = plumbing.Overdue(ctx, err)
	}
	return s.undelivered(err)
}

// await waits until a queued message has been sent or has failed, or until ctx ends.
func (s *sender) await(ctx context.Context, queued *queuedMessage) error {
	select {
	case err := <-queued.done:
		return err
	case <-ctx.Done():
	}
	s.mu.Lock()
	queued.abandoned = true
	s.dropIfAbandonedLocked(queued)
	retryErr := s.retryErr
	s.mu.Unlock()
	select {
	case err := <-queued.done:
		return err
	default:
	}
	return s.undelivered(plumbing.Overdue(ctx, retryErr))
}

// sendQueued sends the queued messages in batches, and any heartbeat that is due. The caller holds s.busy, and
// takeBatch releases it when the queue is empty.
func (s *sender) sendQueued() {
	var batch []*queuedMessage
	buffer := buffers.Frames.Get()
	frame := *buffer
	for {
		s.sendHeartbeat(s.bus.heartbeats, false)
		var first uint64
		batch, first = s.takeBatch(batch[:0])
		if batch == nil {
			buffers.Frames.Put(buffer, frame)
			return
		}
		frame = s.startDataFrame(frame, first, len(batch))
		for _, queued := range batch {
			frame = appendSizedRecord(frame, queued.record)
		}
		frame = s.seal(frame)
		s.sendWithRetries(Frame{Topic: s.topic, Data: frame}, first, batch, nil)
	}
}

// startDataFrame overwrites buffer with the start of a frame of count messages. first is the first sequence number.
func (s *sender) startDataFrame(buffer []byte, first uint64, count int) []byte {
	frame := append(buffer[:0], s.dataHeader...)
	return appendDataStart(frame, first, count)
}

// seal completes a frame with its trailer and checksum. The caller holds s.busy.
func (s *sender) seal(frame []byte) []byte {
	frame = appendTrailer(frame, time.Since(s.lastFinished), s.bus.capabilities.database)
	return seal(frame)
}

// send passes a frame to the transport, and records the result for Bus.SendError.
func (s *sender) send(ctx context.Context, frame Frame) error {
	began := time.Now()
	err := s.bus.options.Transport.Send(ctx, frame)
	interrupted := err != nil && ctx.Err() != nil && time.Since(began) < slowSend
	if interrupted {
		return err // this failure says nothing about the broker
	}
	if err == nil || errors.Is(err, ErrTooLarge) {
		s.sendErr.Store(nil)
	} else {
		s.sendErr.Store(new(err))
	}
	if err != nil {
		s.bus.counters.sendErrors.Add(1)
		return err
	}
	s.bus.counters.framesSent.Add(1)
	s.bus.loopBack(frame)
	return nil
}

// loopBack delivers a sent frame to this bus's own subscriptions, unless the transport echoes frames to their
// publisher.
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
