package natsbus

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/listen"
	"github.com/go-nearcache/nearcache/internal/background"
)

// listener is one topic. A goroutine of its own keeps it subscribed, over one link after the other.
type listener struct {
	*listen.State
	client  *client
	subject string
	release func() // ends what serve has begun; of the goroutine of run only
}

// listen keeps a topic subscribed by serve, and returns when it is live. serve subscribes on a link, sets release, says that frames flow, and
// returns when they no longer do.
func (c *client) listen(
	ctx context.Context, subject string, receiver broadcast.Receiver, serve func(*listener, *link) error,
) (broadcast.Listener, error) {
	l := &listener{State: listen.New(c.ctx, receiver), client: c, subject: subject}
	c.users.Go(func() { l.run(serve) }) // if the transport is closed, Await says so
	if err := l.Await(ctx, func() error { _, _, trouble := c.state(); return trouble }); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *listener) run(serve func(*listener, *link) error) {
	var pause background.Backoff
	for l.Ctx.Err() == nil {
		link, err := l.client.await(l.Ctx, func(trouble error) bool { return errors.Is(trouble, broadcast.ErrRejected) })
		if err == nil {
			err = serve(l, link)
		}
		flowed := l.CutOff(err) // before the release, which waits for an attempt to connect that is under way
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
