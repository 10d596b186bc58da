package servers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/startup"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// stallRetryDelay is the delay before a step of Open is repeated.
const stallRetryDelay = 50 * time.Millisecond

// outlastStall repeats a step of Open that has timed out or missed a heartbeat, until Dialer.Timeout has passed. A command has
// a shorter timeout than a dial, so a stall would otherwise fail Open only because it began after the handshake.
func (c *Config) outlastStall(ctx context.Context, step func() error) error {
	timeout := c.dialTimeout()
	if c.Redis.Sentinel.MasterSet != "" {
		timeout = max(timeout, c.Redis.Sentinel.Dialer.Timeout)
	}
	until := time.Now().Add(timeout)
	err := step()
	stalled := timedOut(err) || failedStep(err) == conn.StepHeartbeat
	for stalled && err != nil && startup.WorthWaiting(ctx, err) && time.Until(until) > stallRetryDelay && background.Pause(ctx, stallRetryDelay) == nil {
		err = step()
	}
	return err
}

func timedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// connect opens every primary. It fails if one refuses tracking, or none is reachable. An unreachable primary is retried in the background.
func (p *primaries) connect(ctx context.Context) error {
	pool := p.pool
	var view tracking.Topology
	if err := pool.outlastStall(ctx, func() (err error) { view, err = p.source.Discover(ctx, nil); return err }); err != nil {
		return fmt.Errorf("nearcache: %w", pool.Secrets.Redact(err))
	}
	p.members.Store(new(topology.Nodes(view)))
	all := lists.Map(topology.Primaries(view), p.add)
	results := p.openAll(ctx, all)
	failures := lists.Filter(results, func(err error) bool { return err != nil })
	for i, err := range results {
		switch {
		case err == nil:
			p.ready[all[i]] = true
		case !errors.Is(err, tracking.ErrLinkDown) && !errors.Is(err, tracking.ErrNotPrimary) || len(failures) == len(all):
			return errors.Join(failures...)
		default:
			pool.Warn(ctx, "nearcache: a primary cannot be reached; will try again", err)
		}
	}
	p.route() // without a view: it publishes the servers, which spares the redirector's dials their checks
	if err := pool.outlastStall(ctx, func() (err error) { pool.Client, err = p.newRedirector(); return err }); err != nil {
		return err
	}
	pool.unowned.Send.Redis = pool.Client
	for s := range p.ready {
		s.start()
	}
	if err := InParallel(slices.Collect(maps.Keys(p.ready)), func(s *Server) error { return p.pool.protocol.verify(ctx, s) }); err != nil {
		return err
	}
	p.view = view
	p.route()
	pool.Background.Start(p.run)
	return nil
}

// openAll opens servers side by side, and returns their errors. With PromptStart, the others get RemoteTimeout after the first.
func (p *primaries) openAll(ctx context.Context, all []*Server) []error {
	opening, stop := background.WithCancelCause(ctx)
	defer stop(nil)
	hurry := sync.OnceFunc(func() { time.AfterFunc(p.pool.RemoteTimeout, func() { stop(context.DeadlineExceeded) }) })
	results := make([]error, len(all))
	_ = InParallel(all, func(s *Server) error {
		err := s.open(opening)
		if err == nil && p.pool.PromptStart && len(all) > 1 {
			hurry()
		} else if err != nil && opening.Err() != nil && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", tracking.ErrLinkDown, err)
		}
		results[slices.Index(all, s)] = err
		return nil
	})
	return results
}
