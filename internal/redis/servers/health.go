package servers

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Mode returns what keeps the server's shard coherent.
func (s *Server) Mode() Mode { return s.mode.load() }

// ShownMode returns the mode that users see.
func (s *Server) ShownMode() Mode { return s.pool.protocol.shownMode(s) }

// Status returns the state of the server's source of invalidations, or why there is none.
func (s *Server) Status() tracking.Status { return s.Tracking.Status() }

// Degraded reports whether the server pushes no invalidations. Its shard then has no staleness bound.
func (s *Server) Degraded() bool { return s.Mode() != ByTracking }

// Pushes reports whether a live tracking connection reports the changes of the keys that this node has fetched.
func (s *Server) Pushes() bool {
	return s.pool.Capabilities().SeesOtherWriters && !s.Degraded() && s.Shard.Live()
}

// PushesAll is Pushes for all of the server's keys under the prefixes.
func (s *Server) PushesAll() bool { return s.pool.Capabilities().PushesUnreadKeys && s.Pushes() }

// TrackedSince reports whether every write since an instant has been pushed, except those within the bound.
func (s *Server) TrackedSince(since localcache.Instant, bound time.Duration) bool {
	status := s.Status()
	uptime := time.Since(status.Since)
	now := localcache.Now()
	return status.Live && s.PushesAll() && now.Sub(since) < uptime && s.Shard.AsOf() >= now.Add(-bound)
}

// Gaps counts the times when the server's keys may have changed without a push. It grows before the watermark passes
// such a change. Unlike the shard's epoch, it ignores local flushes and slot moves.
func (s *Server) Gaps() uint64 { return s.mode.gaps.Load() }

// CheckTracked returns why one of the primaries pushes nothing under a prefix, or nil. The error wraps ErrNoTracking or
// ErrLinkDown of package tracking. It ignores connections that are only being replaced.
func (p *Pool) CheckTracked(prefix string, primaries []*Server) (down error) {
	if !lists.UnderOneOf(prefix, p.Tracked()) {
		return fmt.Errorf("%w: Client.SetUntracked has turned it off for %q", tracking.ErrNoTracking, prefix)
	}
	if _, err := p.Every(); err != nil {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, err)
	}
	for _, s := range primaries {
		if s.Degraded() {
			return fmt.Errorf("%w: the server %s is degraded to %q", tracking.ErrNoTracking, s.Node.Address, s.Mode())
		}
		if !s.Shard.Live() && !s.Tracking.Switching() && s.Status().LastError != nil {
			down = fmt.Errorf("%w: the server is %s", tracking.ErrLinkDown, s.Node.Address)
		}
	}
	return down
}

// Outage returns why and since when the server does not answer, if its source does not show that.
func (s *Server) Outage() (since time.Time, why error) { return s.pool.protocol.outage(s) }

// Unreachable reports whether the server is known not to answer.
func (s *Server) Unreachable() bool { return s.pool.protocol.unreachable(s) }

// markReachable lets reads go to the server again.
func (s *Server) markReachable() { s.Send.Circuit.Close() }

// silent reports whether the server has answered no heartbeat or check that was sent within RemoteTimeout.
// A command that has timed out has then not merely been slow.
func (s *Server) silent() bool {
	answered, interval := s.Tracking.lastAnswered()
	timeout := s.pool.RemoteTimeout
	return !answered.IsZero() && interval < timeout && time.Since(answered) >= timeout
}

// Healthy reports whether the server is a tracked primary that has lately answered and refused nothing.
func (s *Server) Healthy() bool {
	return s.Primary == nil && !s.Degraded() && !s.Unreachable() && s.Send.Healthy()
}

// AnswersReads reports whether the server answered the last reads.
// A live tracking connection outweighs an open circuit.
func (s *Server) AnswersReads() bool {
	down := s.pinned.DialFailure() != nil || s.Send.Circuit.IsOpen() && s.Unreachable()
	return !down && !s.Send.Refusals.Refuses(send.Reads)
}

// reconnectLoop notices without traffic that the server is reachable again, that a refusal has ended, or that its name
// has moved.
func (s *Server) reconnectLoop(ctx context.Context) {
	for background.Pause(ctx, retryInterval) == nil {
		s.Send.RecheckRefusals(ctx)
		if r := s.Replica(); r != nil {
			r.Send.RecheckRefusals(ctx)
		}
		s.pool.protocol.check(ctx, s)
		s.checkDataConnections(ctx)
	}
}

// checkDataConnections closes the circuit if the server is reachable. It sends a command only if that is in doubt.
func (s *Server) checkDataConnections(ctx context.Context) {
	failure := s.pinned.DialFailure()
	reachable := failure == nil && !s.Unreachable()
	s.Send.Refusals.Record(ctx, send.Connections, "", failure)
	if reachable {
		s.markReachable() // any dial may have ended the failure, even that of a refused tracking connection
	}
	if reachable && !s.redialsName() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(s.pool.RemoteTimeout, s.pool.dialTimeout()))
	defer cancel()
	err := s.pinned.Check(ctx)
	if err == nil && s.pinned.DialFailure() == nil {
		s.markReachable()
	}
}

// redialsName reports whether ClientOption.ConnLifetime makes the connections follow a name.
// Only a command replaces an expired connection, so a node that only hits must send one.
func (s *Server) redialsName() bool {
	return s.pool.Redis.ConnLifetime > 0 && !s.inCluster() && !s.pool.usesSentinels()
}
