package servers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Fence returns once L1 has applied every write that was acknowledged before the call.
// A replica that does not catch up in time is suspended until it does.
func (p *Pool) Fence(ctx context.Context) error {
	since := replica.NextTick()
	if p.unowned != nil {
		p.unowned.replicas.raiseMinWatermark(since) // so that later reads share no earlier fetch: see LastFence
	}
	return p.timeFence(ctx, func() error {
		return InParallel(p.All(), func(s *Server) error { return s.fenceOrSuspendReplica(ctx, since) })
	})
}

// fenceOrSuspendReplica is Pool.Fence for one primary.
func (s *Server) fenceOrSuspendReplica(ctx context.Context, since localcache.Instant) error {
	s.replicas.raiseMinWatermark(since)
	fenced, err := s.fence(ctx, since)
	if errors.Is(err, errOpening) { // L1 holds nothing of the server, and whatever it fetches later is new enough
		return nil
	}
	replicaIsBehind := err != nil && Fenced(err)
	if replicaIsBehind {
		fenced.server.Shard.Suspend()
		return nil
	}
	// A session's request goes on. The loss has suspended only the primary's shard, and the replica's may be behind.
	if r := s.Replica(); r != nil && errors.Is(err, tracking.ErrLinkDown) && !s.pool.Freeze {
		r.Shard.Suspend()
	}
	return err
}

// FencePrimaries is Fence for a reader of all keys of some primaries, who uses no replicas.
// It also renews their Placement.
func (p *Pool) FencePrimaries(ctx context.Context, primaries []*Server) error {
	began := localcache.Now()
	return p.timeFence(ctx, func() error {
		if err := InParallel(primaries, func(s *Server) error { return s.Tracking.fence(ctx) }); err != nil {
			return err
		}
		return p.CheckPlacement(ctx, primaries, began)
	})
}

// timeFence runs a fence, and records its duration.
func (p *Pool) timeFence(ctx context.Context, fence func() error) error {
	if p.closed.Load() {
		return errs.ErrClosed
	}
	began := time.Now()
	err := fence()
	if !errors.Is(err, errs.ErrNoRedis) { // otherwise nothing was fenced
		p.Telemetry.Fence(ctx, time.Since(began), err)
	}
	if err != nil && p.closed.Load() {
		return errs.ErrClosed
	}
	return err
}

// FenceForRead fences this server within RemoteTimeout. After a failure the read can ask Redis: see Fenced.
func (s *Server) FenceForRead(ctx context.Context) error {
	return s.fenceWithin(ctx, s.pool.RemoteTimeout)
}

func (s *Server) fenceWithin(ctx context.Context, timeout time.Duration) error {
	since := replica.NextTick()
	ctx, cancel := background.WithTimeout(ctx, timeout)
	defer cancel()
	return s.pool.timeFence(ctx, func() error {
		_, err := s.fence(ctx, since)
		return err
	})
}

// fence returns once L1 has applied every write acknowledged before since, and so has the replica that is read.
// It returns that replica.
func (s *Server) fence(ctx context.Context, since localcache.Instant) (r *replicaState, err error) {
	err = s.Tracking.fence(ctx)
	if err != nil {
		return nil, err
	}
	r = s.replicas.reading.Load()
	if r != nil {
		err = r.fence(ctx, since)
	}
	return r, err
}

// LastFence returns an instant that is not before the start of the last Pool.Fence.
// A session's request goes on if that fails.
func (s *Server) LastFence() localcache.Instant { return s.replicas.minWatermark.Load() }

// Fenced reports whether a fence has covered the primary. If only the replica is behind, the read goes to the primary.
// A tracking connection that is down because its replica was behind has covered nothing.
func Fenced(err error) bool {
	return err == nil || errors.Is(err, replica.ErrBehind) && !errors.Is(err, tracking.ErrLinkDown)
}

// fence fences the source. It fails for a degraded server.
func (t *Tracking) fence(ctx context.Context) error {
	if !t.server.Degraded() {
		return t.fenceSource(ctx)
	}
	_, reason := t.ModeSince()
	err := fmt.Errorf("nearcache: L1 is degraded to %q, and there is no fence without tracking: %w",
		t.server.Mode(), reason)
	if !errors.Is(err, tracking.ErrNoTracking) {
		err = fmt.Errorf("%w: %w", tracking.ErrNoTracking, err)
	}
	return err
}

// errOpening is why a server has no source before its first attempt to open has ended.
var errOpening = errors.New("the server's first connection is being opened")

// fenceSource fences the source in any mode, and the next source if the node switches meanwhile.
func (t *Tracking) fenceSource(ctx context.Context) error {
	for {
		source := t.source()
		if source == nil {
			return fmt.Errorf("%w: %w", tracking.ErrLinkDown, t.whyNoSource())
		}
		err := source.Fence(ctx)
		if err == nil || ctx.Err() != nil || t.source() == source {
			return err
		}
	}
}

func (t *Tracking) whyNoSource() error {
	_, failure := t.lastFailure()
	return cmp.Or(failure, errOpening)
}
