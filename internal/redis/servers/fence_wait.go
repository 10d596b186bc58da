package servers

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A read of an item in L1 waits for a fence only to save a fetch. So it waits about as long as a few fetches take.
// Pushes can be late while Redis answers reads at once.

const loadFenceShare = 2 // of RemoteTimeout, if the read would otherwise go to the loader

// maxFenceWait returns how long a read waits for a fence.
func (s *Server) maxFenceWait() time.Duration {
	if s.Send.Redis == nil || s.Unreachable() {
		return s.pool.RemoteTimeout / loadFenceShare
	}
	return s.Send.HedgeDelay()
}

// FenceIsOverdue reports whether a fence that a read has given up on is still unanswered.
func (s *Server) FenceIsOverdue() bool {
	return s.Shard.Live() && int64(s.Shard.AsOf()) < s.lateFence.Load()
}

// FenceIsPrompt reports whether a fence is expected to end within a read's maximum wait, and within its bound if that is
// positive.
func (s *Server) FenceIsPrompt(bound time.Duration) bool {
	if s.FenceIsOverdue() || s.replicas.follows() { // that fence would wait for a replication heartbeat
		return false
	}
	roundTrip := s.Status().RoundTrip
	if bound > 0 && 2*roundTrip > bound {
		s.adviseLongerBound(roundTrip, bound)
		return false
	}
	return 2*roundTrip <= s.maxFenceWait()
}

// FenceBriefly is FenceForRead for a read that can ask Redis instead. It leaves the caller three quarters of its time.
func (s *Server) FenceBriefly(ctx context.Context) error { return s.fenceBriefly(ctx, 0) }

// FenceUnlessLate is FenceBriefly for a derived value. Its computation is slower than a fence that takes the usual
// time, so a short deadline does not cut that fence off.
func (s *Server) FenceUnlessLate(ctx context.Context) error {
	return s.fenceBriefly(ctx, send.HedgeRoundTrips*s.Send.UsualRoundTrip())
}

func (s *Server) fenceBriefly(ctx context.Context, atLeast time.Duration) error {
	began, maxWait := localcache.Now(), s.maxFenceWait()
	wait := maxWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, max(time.Until(deadline)/4, atLeast))
	}
	err := s.fenceWithin(ctx, wait)
	if !Fenced(err) && localcache.Now().Sub(began) >= maxWait {
		s.lateFence.Store(int64(began))
	}
	return err
}

func (s *Server) adviseLongerBound(roundTrip, bound time.Duration) {
	s.warnTooFar.Do(func() {
		ctx := context.Background()
		if 2*s.Send.UsualRoundTrip() > bound { // otherwise only the pushes are late, which passes
			ctx = usercode.Advice(ctx)
		}
		s.pool.Logger.LogAttrs(ctx, slog.LevelWarn,
			"nearcache: reads go to Redis: two round trips to the server take longer than "+
				"the staleness that they accept: raise Options.MaxStaleness",
			slog.String("server", s.Node.Address),
			slog.Duration("round_trip", roundTrip), slog.Duration("max_staleness", bound))
	})
}
