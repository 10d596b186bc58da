package servers

import (
	"context"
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
	err := p.Close(ctx)
	if err != nil && ctx.Err() == nil {
		return errors.Join(cause, err)
	}
	p.routing.Store(new(routing)) // the closed servers may have been those of a cluster
	p.discover().markLate()
	refuse := func(context.Context, rueidis.ClientOption) (net.Conn, error) {
		return nil, &conn.DialError{Cause: fmt.Errorf("%w: %w", ErrNotReached, p.unowned.Status().LastError)}
	}
	option := conn.WrapDials(p.serverOption(p.Redis.InitAddress[0]), refuse)
	p.discoveryFailed(cause)
	placeholder, _ := rueidis.NewClient(option) // rueidis returns a client even though the dial fails
	p.setRedirector(conn.Retrying(placeholder, p.RemoteTimeout))
	p.Warn(ctx, "nearcache: Redis is unavailable, and every read goes to its loader; will try again", cause)
	p.Background.Start(p.primaries.run)
	return nil
}

// markLate keeps all keys unrouted until finishLateOpen, so that reads go to the loader. Call it before run starts.
func (p *primaries) markLate() { p.late = true }

// finishLateOpen completes OpenLater once a server is open: it replaces the placeholder client, and starts routing keys
// to Redis.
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

// verifyLate tests that invalidations arrive from a server that was first reached after OpenLater. If the test fails,
// it closes the tracking connection, as Open would.
func (s *Server) verifyLate(ctx context.Context) error {
	err := s.verify(ctx)
	if err == nil {
		return nil
	}
	_ = s.Tracking.close(ctx)
	return s.Tracking.fail(err)
}
