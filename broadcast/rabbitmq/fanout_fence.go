package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
)

var (
	errNotReading = errors.New("rabbitmq: no fence while the topic is not being read: the connection is down, or the node is catching up")
	errUnbound    = errors.New("rabbitmq: a message of this node has not come back: its binding was deleted, or its queue has dropped messages")
	errNoQueue    = errors.New("rabbitmq: the queue of the node is missing")
	errArrived    = errors.New("rabbitmq: the mark has arrived") // ends a fence that has succeeded
)

// inbox is an exchange that leads only to this node's queue. It has the queue's name, so it needs no further permission, unlike the
// default exchange. The broker deletes it with the queue.
type inbox struct{ name string }

// declare creates the exchange and binds the queue to it.
func (i *inbox) declare(conn *connection) error {
	const durable, autoDelete, internal, noWait = true, true, false, false
	err := conn.do(func(channel *amqp.Channel) error {
		if err := channel.ExchangeDeclare(i.name, amqp.ExchangeFanout, durable, autoDelete, internal, noWait, nil); err != nil {
			return err
		}
		return channel.QueueBind(i.name, "", i.name, noWait, nil)
	})
	if err != nil {
		const ifUnused = true // the broker never deletes an exchange that had no binding
		_ = conn.do(func(channel *amqp.Channel) error { return channel.ExchangeDelete(i.name, ifUnused, noWait) })
	}
	return err
}

// fence is a running call of Fence.
type fence struct {
	mark string // the ID of its mark
	sent uint64 // this node's last message on the topic that was confirmed before the mark
	end  context.CancelCauseFunc
}

// Fence implements [broadcast.Fencer]. It sends a mark to this node's queue and waits for it. The broker confirms a frame when it is in
// every bound queue, so each frame that was confirmed before the call is ahead of the mark.
func (t *fanout) Fence(ctx context.Context, topic string) error {
	l := t.listener(t.exchange(topic))
	if l == nil {
		return broadcast.ErrClosed
	}
	ctx, stop := background.WithTimeoutCause(ctx, markTimeout, errNoMark) // a purge may remove the mark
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

// takeMark ends the fence that has sent a mark. It ignores the mark of a fence that has given up.
func (l *fanoutListener) takeMark(id string) {
	f := l.fence.Load()
	if f == nil || f.mark != id {
		return
	}
	_, down := l.Status()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.judgeLocked(f.sent) // the mark does not pass the topic's binding, but this node's own messages do
	switch {
	case down:
		f.end(errNotReading)
	case l.lost:
		f.end(errUnbound)
	default:
		f.end(errArrived)
	}
}

// cutOff notes that frames do not flow, which fails a running fence.
func (l *fanoutListener) cutOff(cause error) {
	l.CutOff(cause)
	if f := l.fence.Load(); f != nil {
		f.end(errNotReading)
	}
}
