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

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/startup"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// stallRetryDelay is the delay before a step of Open is repeated.
const stallRetryDelay = 50 * time.Millisecond

// outlastStall repeats a step of Open that has timed out or missed a heartbeat, until Dialer.Timeout has passed. A
// command has a shorter timeout than a dial. Without the repetition, a brief stall of Redis would fail Open if it began
// after the handshake, but not if it began before.
func (c *Config) outlastStall(ctx context.Context, step func() error) error {
	timeout := c.dialTimeout()
	if c.usesSentinels() {
		timeout = max(timeout, c.Redis.Sentinel.Dialer.Timeout)
	}
	until := time.Now().Add(timeout)
	err := step()
	stalled := timedOut(err) || failedStep(err) == conn.StepHeartbeat
	if !stalled {
		return err
	}
	for err != nil && startup.WorthWaiting(ctx, err) && time.Until(until) > stallRetryDelay {
		if background.Pause(ctx, stallRetryDelay) != nil {
			break
		}
		err = step()
	}
	return err
}

func timedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// reach makes the server's first data connection.
func (s *Server) reach(ctx context.Context) error {
	return s.pool.outlastStall(ctx, func() error { return s.pinned.Reach(ctx) })
}

// verify tests that an open server's invalidations arrive. The bus needs no test write, because it has passed a fence.
func (s *Server) verify(ctx context.Context) error {
	if s.pool.OnBus() {
		return nil
	}
	return s.Tracking.verify(ctx)
}

// connect finds, opens and verifies the primaries, and then follows the topology in the background.
func (p *primaries) connect(ctx context.Context) error {
	pool := p.pool
	var view tracking.Topology
	err := pool.outlastStall(ctx, func() (err error) {
		view, err = p.source.Discover(ctx, nil)
		return err
	})
	if err != nil {
		return fmt.Errorf("nearcache: %w", pool.Secrets.Redact(err))
	}
	p.members.Store(new(topology.Nodes(view)))
	if err := p.openFirst(ctx, topology.Primaries(view)); err != nil {
		return err
	}

	// Publish the list of servers before any key is routed to them. The cluster client that newRedirector makes then
	// finds them tracked, and need not check at each dial that they belong to the cluster.
	p.route()
	var redirector rueidis.Client
	err = pool.outlastStall(ctx, func() (err error) {
		redirector, err = p.newRedirector()
		return err
	})
	if err != nil {
		return err
	}
	pool.setRedirector(redirector)

	ready := slices.Collect(maps.Keys(p.ready))
	for _, s := range ready {
		s.start()
	}
	if err := InParallel(ready, func(s *Server) error { return s.verify(ctx) }); err != nil {
		return err
	}
	p.view = view
	p.route()
	pool.Background.Start(p.run)
	return nil
}

// openFirst opens the primaries that Open has discovered. If at least one opens, it tolerates those that are
// unreachable or no longer primaries, and run retries them later. Any other error, such as refused tracking, fails it.
func (p *primaries) openFirst(ctx context.Context, nodes []tracking.Node) error {
	all := lists.Map(nodes, p.add)
	results := p.openAll(ctx, all)
	anyOpen := slices.Contains(results, nil)
	for i, err := range results {
		temporary := errors.Is(err, tracking.ErrLinkDown) || errors.Is(err, tracking.ErrNotPrimary)
		switch {
		case err == nil:
			p.ready[all[i]] = true
		case temporary && anyOpen:
			p.pool.Warn(ctx, "nearcache: a primary cannot be reached; will try again", err)
		default:
			return errors.Join(results...)
		}
	}
	return nil
}

// openAll opens servers in parallel, and returns their errors. With PromptStart, it waits at most RemoteTimeout after
// the first server has opened.
func (p *primaries) openAll(ctx context.Context, all []*Server) []error {
	opening, stop := background.WithCancelCause(ctx)
	defer stop(nil)
	hurry := sync.OnceFunc(func() { time.AfterFunc(p.pool.RemoteTimeout, func() { stop(context.DeadlineExceeded) }) })
	results := make([]error, len(all))
	_ = InParallel(all, func(s *Server) error {
		err := s.open(opening)
		tooSlow := opening.Err() != nil && ctx.Err() == nil
		if err == nil && p.pool.PromptStart && len(all) > 1 {
			hurry()
		} else if err != nil && tooSlow {
			err = fmt.Errorf("%w: %w", tracking.ErrLinkDown, err)
		}
		results[slices.Index(all, s)] = err
		return nil
	})
	return results
}
