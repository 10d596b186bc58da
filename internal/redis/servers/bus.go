package servers

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Bus is the message bus as the source of invalidations for all servers (RequireBus).
type Bus interface {
	// Attach makes the bus report its state and watermark to one server's Tracking, until the returned source is
	// closed.
	Attach(*Tracking) InvalidationSource
}

// onBus is the protocol of RequireBus, in which a message bus replaces the tracking connections. No heartbeat then
// checks that a server is still the primary. So each read asks for the server's role, and L1 drops the server's entries
// when the data connections move to another server.
type onBus struct{ Bus }

// UseBus makes a bus the source of invalidations. It must precede Open.
func (p *Pool) UseBus(bus Bus) { p.protocol = onBus{bus} }

// OpenWithoutRedis sets up a client that has only a bus. It creates one Server without connections, which holds L1's
// entries and watermark.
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

// moved flushes the server's entries from L1 after a failover, because the old primary may have answered reads after
// the new one had accepted a write.
func (onBus) moved(s *Server) { s.Tracking.flushShards(FlushTopology) }

func (onBus) unreachable(s *Server) bool {
	_, why := s.Tracking.unanswered()
	return why != nil || s.Tracking.source() == nil
}

// check pings the server and checks its role, so that a node whose reads all hit L1 still notices an outage or a
// failover.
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
