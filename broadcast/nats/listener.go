package natsbus

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// listener is the subscription to one topic. Its goroutine subscribes again after each reconnect or failure.
type listener struct {
	*listen.State
	client  *client
	subject string
	release func() // undoes the current subscription; only the goroutine of run uses it
}

// listen starts a listener, and returns when its first subscription works. The listener calls serve again after each
// failure. serve must subscribe on the given connection, set release, call Flowing, and block until delivery stops.
func (c *client) listen(
	ctx context.Context, subject string, receiver broadcast.Receiver, serve func(*listener, *link) error,
) (broadcast.Listener, error) {
	l := &listener{State: listen.New(c.ctx, receiver), client: c, subject: subject}
	c.users.Go(func() { l.run(serve) }) // if the transport is closed, nothing starts and Await returns ErrClosed
	if err := l.Await(ctx, func() error { _, _, trouble := c.state(); return trouble }); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *listener) run(serve func(*listener, *link) error) {
	var pause background.Backoff
	for l.Ctx.Err() == nil {
		link, err := l.client.await(l.Ctx, func(trouble error) bool {
			l.CutOff(trouble) // record each failed attempt to connect, because the first cause is only the disconnect
			return errors.Is(trouble, broadcast.ErrRejected)
		})
		if err == nil {
			err = serve(l, link)
		}
		flowed := l.CutOff(err) // report the outage before l.release, which blocks while nats.go reconnects
		if l.release != nil {
			l.release()
			l.release = nil
		}
		if flowed {
			pause.Reset()
		} else {
			pause.Wait(l.Ctx)
		}
	}
}
