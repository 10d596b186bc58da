package servers

import (
	"context"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A replicaSource is a followed replica as its primary's source of invalidations.
type replicaSource struct{ replica *replicaState }

func (s replicaSource) Doubt(epoch uint64, evidence error) { s.replica.tracker.Doubt(epoch, evidence) }

// Close does nothing, because selectLoop closes the replica.
func (s replicaSource) Close(context.Context) error { return nil }

// Status is that of the replica's connection, since it last skipped a push.
func (s replicaSource) Status() tracking.Status {
	status := s.replica.tracker.Status()
	if since := localcache.Instant(s.replica.since.Load()).Time(); status.Since.Before(since) {
		status.Since = since
	}
	if status.Live {
		status.AsOf = s.replica.primary.Shard.AsOf().Time()
	}
	return status
}

// Fence waits for a heartbeat that was written after the call. If none comes in time, it flushes the shard instead.
func (s replicaSource) Fence(ctx context.Context) error {
	r, called := s.replica, localcache.Now()
	limited, cancel := context.WithTimeout(ctx, max(r.primary.pool.RemoteTimeout, 2*replica.LeaseTTL))
	defer cancel()
	for r.primary.Shard.AsOf() <= called { // see replica.NextTick
		switch err := r.tracker.Fence(limited); {
		case ctx.Err() != nil:
			return background.Cause(ctx)
		case err != nil && limited.Err() == nil:
			return err
		case err != nil:
			return s.fenceByFlush(ctx, called)
		}
		_ = background.Pause(limited, replica.Interval/5)
	}
	if !r.isFollowed() || !r.primary.Shard.Live() {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, errDropped)
	}
	return nil
}

// fenceByFlush first checks that the server is still a primary. Only then do later reads see every write from before called.
func (s replicaSource) fenceByFlush(ctx context.Context, called localcache.Instant) error {
	r, primary, redis := s.replica, s.replica.primary, s.replica.primary.Send.Redis
	ctx, cancel := context.WithTimeout(ctx, primary.pool.RemoteTimeout)
	defer cancel()
	if err := redis.Do(conn.FromPrimary(ctx), redis.B().Ping().Build()).Error(); err != nil {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, primary.pool.Secrets.Redact(err))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isFollowed() {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, errDropped)
	}
	primary.Tracking.flush(FlushReconnect)
	primary.mode.confirm(called.Time())
	return nil
}
