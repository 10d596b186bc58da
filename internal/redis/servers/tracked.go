package servers

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

func (p *Pool) connect(ctx context.Context) error {
	if p.OnBus() {
		return p.discover().connect(ctx)
	}
	err := p.connectTracked(ctx)
	if !errors.Is(err, tracking.ErrNoTracking) || p.Degrade {
		return err
	}
	alternatives := "or set Options.Tracking to RequireBus (with Options.Bus), or to Degrade (without the bound)"
	if !reply.IsDenied(err) {
		alternatives += "; for a test server such as miniredis, use Degrade with DegradedTTL set to NoLocal"
		if p.PromptStart {
			alternatives += "; pass these options to goredis.AttachWithOptions or NewRueidisWithOptions"
		}
	}
	return fmt.Errorf("%w; %s", err, alternatives)
}

// connectTracked opens the primaries. Without Sentinel, it first treats the first address as a single server, and
// switches to cluster discovery if the tracking connection finds a cluster node.
func (p *Pool) connectTracked(ctx context.Context) error {
	if p.usesSentinels() {
		return p.discover().connect(ctx)
	}
	addresses := p.Redis.InitAddress
	s := p.newPrimary(tracking.Node{Address: addresses[0]}, false)
	s.replicas.set(topology.NamedReplicas(p.Redis))
	p.routing.Store(routeAllTo(s))
	first := ctx
	if p.PromptStart && len(addresses) > 1 {
		// Several addresses must be a cluster, so keep this attempt short. It only gives a better error if they are
		// not.
		var cancel context.CancelFunc
		first, cancel = context.WithTimeout(ctx, p.RemoteTimeout/4)
		defer cancel()
	}
	err := s.open(first)
	unanswered := errors.Is(err, tracking.ErrLinkDown) || err != nil && first.Err() != nil
	othersMayAnswer := len(addresses) > 1 && ctx.Err() == nil
	switch {
	case errors.Is(err, tracking.ErrClusterNode), unanswered && othersMayAnswer:
		s.pinned.Close()
		s.Shard.Close()
		if p.Redis.ForceSingleClient {
			return errs.Option("Redis.ForceSingleClient", true,
				"must be false for a node of a cluster, which owns a part of the keys only")
		}
		return p.discoverWith(topology.NewCluster).connect(ctx)
	case err != nil:
		return err
	case len(addresses) > 1:
		return errs.Option("Redis.InitAddress", fmt.Sprintf("%q", addresses),
			"must name one server, or nodes of a cluster: the first is a server on its own")
	}
	if err := p.checkSingleServer(); err != nil {
		return err
	}
	p.Client = s.pinned.Client()
	if err := s.Tracking.verify(ctx); err != nil {
		return err
	}
	s.start()
	return nil
}

// openTracked opens the tracking connection and a data connection in parallel. A degraded server needs only the latter.
func (s *Server) openTracked(ctx context.Context) error {
	dialing, cancel := context.WithCancel(ctx)
	defer cancel()
	dialed := make(chan error, 1)
	go func() { dialed <- s.reach(dialing) }()
	err := s.Tracking.open(ctx)
	if errors.Is(err, tracking.ErrNotPrimary) {
		// The server may just have been demoted, and its name may now lead to the new primary.
		err = s.Tracking.open(ctx)
	}
	if err != nil && !s.Degraded() {
		cancel()
		<-dialed //nolint:errcheck // the error of the tracking connection says more
		return err
	}
	err = <-dialed
	if err != nil {
		err = fmt.Errorf("nearcache: cannot connect to Redis at %q: %w", s.Node.Address, s.pool.Secrets.Redact(err))
		return s.Tracking.fail(errors.Join(err, s.Tracking.close(ctx)))
	}
	return nil
}
