package servers

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Bus is one source of invalidations for all servers.
type Bus interface {
	// Attach makes the bus call the methods of one server's Tracking, until the returned source is closed.
	Attach(*Tracking) InvalidationSource
}

// onBus is the protocol in which a bus takes the place of the tracking connections. Nothing then vouches for a server.
// So each read asks for the server's role, and L1 drops the server's entries when the data connections move to another
// one.
type onBus struct{ Bus }

// UseBus makes a bus the source of invalidations. It must precede Open.
func (p *Pool) UseBus(bus Bus) { p.protocol = onBus{bus} }

// OpenWithoutRedis makes the only server of a client without Redis.
func (p *Pool) OpenWithoutRedis(name string, bus Bus) {
	s := p.newServer(tracking.Node{Address: name}, func(*Server, *send.Config) {})
	p.routing.Store(routeAllTo(s))
	s.Tracking.SetSource(bus.Attach(&s.Tracking))
}

func (onBus) String() string             { return "the bus" }
func (onBus) capabilities() Capabilities { return Capabilities{} }
func (onBus) shownMode(*Server) Mode     { return ByMessages }

func (onBus) outage(s *Server) (time.Time, error) {
	since, why := s.Tracking.unanswered()
	if why != nil {
		why = fmt.Errorf("Redis does not answer: %w", why) //nolint:staticcheck // Redis is a name
	}
	return since, why
}

func (onBus) connect(ctx context.Context, p *Pool) error { return p.discover().connect(ctx) }

func (b onBus) open(ctx context.Context, s *Server) error {
	err := s.reach(ctx)
	if err != nil {
		return s.Tracking.fail(fmt.Errorf("nearcache: %w", &tracking.LinkError{
			Address: s.Node.Address, Step: "connect", Kind: tracking.ErrLinkDown, Cause: s.pool.Secrets.Redact(err),
		}))
	}
	s.Tracking.SetSource(b.Attach(&s.Tracking))
	return s.Tracking.fail(nil) // clears the failure of an earlier attempt
}

func (onBus) verify(context.Context, *Server) error { return nil }
func (onBus) claims(*Server, string, string) bool   { return true }

// moved flushes, because a former primary may have answered after its successor had taken a write.
func (onBus) moved(s *Server) { s.Tracking.flushShards(FlushTopology) }

func (onBus) unreachable(s *Server) bool {
	_, why := s.Tracking.unanswered()
	return why != nil || s.Tracking.source() == nil
}

// check lets a node that only hits notice an outage or a failover.
func (onBus) check(ctx context.Context, s *Server) {
	ctx, cancel := context.WithTimeout(conn.FromPrimary(ctx), s.pool.trackingTimeout())
	defer cancel()
	sent := time.Now()
	err := s.pool.Secrets.Redact(s.pinned.Check(ctx))
	s.Tracking.recordCheck(sent, err)
	if err != nil {
		s.pool.Refresh()
	}
}
