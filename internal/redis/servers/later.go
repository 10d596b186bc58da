package servers

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// ErrNotReached fails the commands between OpenLater and the first connection.
var ErrNotReached = errors.New("nearcache: Redis has not been available yet")

// OpenLater implements Options.StartWithoutRedis after Open has failed. It looks for Redis in the background.
// Until then no key has an owner, so reads go to the loader and L1 keeps nothing.
func (p *Pool) OpenLater(ctx context.Context, cause error) error {
	if err := p.Close(ctx); err != nil && ctx.Err() == nil {
		return errors.Join(cause, err)
	}
	p.routing.Store(new(routing)) // the closed servers may have been those of a cluster
	p.discover().late = true
	option := p.serverOption(p.Redis.InitAddress[0])
	option.DialFn = nil
	option.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		return nil, &conn.DialError{Cause: fmt.Errorf("%w: %w", ErrNotReached, p.unowned.Tracking.Status().LastError)}
	}
	_ = p.unowned.Tracking.fail(cause)
	placeholder, _ := rueidis.NewClient(option) // it returns a client despite the dial error
	p.Client = conn.Retrying(placeholder, p.RemoteTimeout)
	p.unowned.Send.Redis = p.Client
	p.Warn(ctx, "nearcache: Redis is unavailable, and every read goes to its loader; will try again", cause)
	p.Background.Start(p.primaries.run)
	return nil
}

// finishLateOpen replaces the placeholder of OpenLater, once a server is ready.
func (p *primaries) finishLateOpen(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ready) == 0 {
		return
	}
	redis, err := p.newRedirector()
	if err != nil {
		p.pool.Warn(ctx, "nearcache: Redis is available, but some connections cannot be made; will try again", err)
		return
	}
	p.pool.Client.(*conn.Client).Replace(redis) //nolint:forcetypeassert // see OpenLater
	p.late = false
	p.route()
}

// verifyLate closes a tracking connection that fails its probe, as Open would.
func verifyLate(ctx context.Context, t *Tracking) error {
	err := t.server.pool.protocol.verify(ctx, t.server)
	if err == nil {
		return nil
	}
	_ = t.close(ctx)
	return t.fail(err)
}
