package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

var (
	errNotReading = errors.New("rabbitmq: no fence while the topic is not being read: the connection is down, or the node is catching up")
	errUnbound    = errors.New("rabbitmq: a message of this node has not come back: its binding was deleted, or its queue has dropped messages")
	errNoQueue    = errors.New("rabbitmq: the queue of the node is missing")
	errArrived    = errors.New("rabbitmq: the mark has arrived") // cancels Fence's context to signal success
)

// inbox is an exchange that routes only to this node's queue, for marker messages. It has the queue's name, so it needs
// no further permission, unlike the default exchange. The broker auto-deletes it with the queue.
type inbox struct{ name string }

// declare creates the exchange for this node's marker messages, and binds the node's queue to it.
func (i *inbox) declare(conn *connection) error {
	const durable, autoDelete, internal, noWait = true, true, false, false
	err := conn.do(func(channel *amqp.Channel) error {
		if err := channel.ExchangeDeclare(i.name, amqp.ExchangeFanout, durable, autoDelete, internal, noWait, nil); err != nil {
			return err
		}
		return channel.QueueBind(i.name, "", i.name, noWait, nil)
	})
	if err != nil {
		const ifUnused = true // auto-delete never removes an exchange that has had no binding
		_ = conn.do(func(channel *amqp.Channel) error { return channel.ExchangeDelete(i.name, ifUnused, noWait) })
	}
	return err
}

// fence is a running call of Fence.
type fence struct {
	mark string // the message ID of the call's marker message
	sent uint64 // the number of this node's last confirmed message on the topic, before the marker
	end  context.CancelCauseFunc
}

// Fence implements [broadcast.Fencer]. It publishes a marker message to this node's queue, and waits for its delivery.
// The broker confirms a message only when it is in every bound queue. So each message that was confirmed before the
// call is ahead of the marker.
func (t *fanout) Fence(ctx context.Context, topic string) error {
	l := t.listener(t.exchange(topic))
	if l == nil {
		return broadcast.ErrClosed
	}
	// Limit the wait, because a purge of the queue may remove the marker.
	ctx, stop := background.WithTimeoutCause(ctx, markTimeout, errNoMark)
	defer stop()
	ctx, end := background.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(l.Ctx, func() { end(broadcast.ErrClosed) })()
	l.mu.Lock()
	f := &fence{mark: rand.Text(), sent: l.sent, end: end}
	l.mu.Unlock()
	l.fence.Store(f)
	defer l.fence.CompareAndSwap(f, nil)
	if _, down := l.Status(); down {
		return errNotReading
	}
	inbox := t.inbox.Load()
	if _, err := t.publisher.deliver(&publication{ctx: ctx, topic: topic, mark: f.mark, inbox: inbox}); err != nil {
		if hasCode(err, amqp.AccessRefused) {
			err = fmt.Errorf("rabbitmq: a fence needs configure, write and read permission on the exchange %s: %w", inbox.name, rejection(err))
		}
		end(err)
	}
	<-ctx.Done()
	if err := background.Cause(ctx); !errors.Is(err, errArrived) {
		return err
	}
	return nil
}

// takeMark completes the Fence call whose marker message has arrived. It ignores the marker of a call that has already
// returned.
func (l *fanoutListener) takeMark(id string) {
	f := l.fence.Load()
	if f == nil || f.mark != id {
		return
	}
	_, down := l.Status()
	l.mu.Lock()
	defer l.mu.Unlock()
	// The fence's marker message bypasses the topic's exchange, so its arrival does not prove that the queue is still
	// bound to the topic. Check that this node's own earlier messages on the topic have come back.
	l.judgeLocked(f.sent)
	switch {
	case down:
		f.end(errNotReading)
	case l.lost:
		f.end(errUnbound)
	default:
		f.end(errArrived)
	}
}

// cutOff tells the receiver that delivery is interrupted (an open gap), and fails a running Fence call.
func (l *fanoutListener) cutOff(cause error) {
	l.CutOff(cause)
	if f := l.fence.Load(); f != nil {
		f.end(errNotReading)
	}
}
