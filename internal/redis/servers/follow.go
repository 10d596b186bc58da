package servers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A server pushes each write to each node, which slows down a primary with many nodes. With FollowReplicas, a replica pushes in its place.
// The replica's connection then protects the primary's shard, and replication heartbeats give the watermark.
//
// A node starts on the primary, and switches once a replica keeps up. The switch keeps L1, because the two connections overlap.
// If the replica is lost, another one may take over. Otherwise the node falls back to the primary.

// errDropped is why a replica that is gone or unusable is left.
var errDropped = errors.New("nearcache: the replica is no longer followed")

// switchToReplica follows the candidate, if its pushes began before asOf, the watermark of the present source.
func (rs *replicaSelector) switchToReplica(asOf localcache.Instant) {
	s, r := rs.primary, rs.candidate.Load()
	if r == nil || !s.MayFollowReplica() || s.Degraded() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.up || localcache.Instant(r.since.Load()) > asOf || !r.usable() || r.clock.Primary() != s.RunID() {
		return
	}
	if s.Node.ID != "" {
		slots := s.slots()
		if !r.clock.Confirms(slots) {
			return
		}
		r.slots.Store(slots)
	}
	rs.followed.Store(r)
	rs.moved.Give()
}

// onReplicaWatermark advances the primary's watermark, or makes the replica the source if there is none. The caller holds the replica's lock.
func (rs *replicaSelector) onReplicaWatermark(r *replicaState, asOf localcache.Instant) {
	switch s, followed := rs.primary, rs.followed.Load(); {
	case s.pool.closed.Load() || s.Degraded():
	case followed == r && s.Shard.Live():
		s.mode.confirm(asOf.Time())
		if rs.candidate.Load() != r {
			rs.switchToReplica(asOf)
		}
	case followed == r, followed == nil && s.Tracking.own.Load() == nil && !rs.needPrimary.Load() && rs.candidate.Load() == r && r.keepsUp(asOf):
		if s.pinned.Vouch(r.clock.Primary()) {
			rs.followed.Store(r)
			s.Tracking.connected(asOf.Time(), false)
			rs.moved.Give()
		}
	}
}

// fallBackToPrimary leaves a replica until it keeps up again.
func (rs *replicaSelector) fallBackToPrimary(r *replicaState, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isFollowed() {
		rs.needPrimary.Store(true)
		rs.unfollow(r, why)
	}
}

// unfollow leaves the primary without a source, if r is followed. The caller holds the replica's lock.
func (rs *replicaSelector) unfollow(r *replicaState, why error) {
	if !r.isFollowed() {
		return
	}
	t := &rs.primary.Tracking
	t.disconnected(why)
	rs.followed.Store(nil)
	t.mu.Lock()
	t.failure, t.since = fmt.Errorf("%w: %w", tracking.ErrLinkDown, why), time.Now()
	t.mu.Unlock()
	rs.moved.Give()
}

const (
	fallbackDelay = time.Second            // how long a node that has lost its replica waits for another one
	fallbackRetry = 100 * time.Millisecond // the first backoff of connections to the primary
)

// fallbackLoop opens a tracking connection to the primary while no replica is followed, and closes it when one is.
func (rs *replicaSelector) fallbackLoop(ctx context.Context) {
	s, t := rs.primary, &rs.primary.Tracking
	backoff := background.Backoff{Min: fallbackRetry, Max: s.pool.maxBackoff()}
	var nextAttempt time.Time
	var noSourceSince time.Time
	var ignoredSince time.Time // the own connection went live or down during a switch, so L1 has not heard of it
	for ctx.Err() == nil {
		wait, own, followed := retryInterval, t.own.Load(), rs.followed.Load() != nil
		if own == nil || followed || s.Degraded() || s.Shard.Live() || !(*own).Status().Live {
			ignoredSince = time.Time{}
		} else if ignoredSince.IsZero() {
			ignoredSince = time.Now()
		}
		switch {
		case own != nil && (followed || !ignoredSince.IsZero() && time.Since(ignoredSince) >= retryInterval):
			t.own.Store(nil)
			closing, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout) // the user's dialer may hang
			_ = (*own).Close(closing)
			cancel()
			if wait = 0; !followed {
				rs.needPrimary.Store(true)
			}
		case followed, own != nil:
			noSourceSince = time.Time{}
		case noSourceSince.IsZero() && !rs.needPrimary.Load() && len(rs.known()) > 1:
			noSourceSince, wait = time.Now(), fallbackRetry
		case time.Now().Before(nextAttempt):
			wait = time.Until(nextAttempt)
		case rs.needPrimary.Load() || time.Since(noSourceSince) > fallbackDelay:
			if t.reopen(ctx) == nil {
				rs.needPrimary.Store(false)
				backoff.Reset()
			}
			wait = rand.N(backoff.Next())
			nextAttempt = time.Now().Add(wait)
		default:
			wait = fallbackRetry
		}
		if !rs.learnSlots(ctx) {
			wait = min(wait, fallbackRetry)
		}
		select {
		case <-time.After(wait):
		case <-rs.moved:
		case <-ctx.Done():
		}
	}
}

// learnSlots asks the primary for its slots after a heartbeat has shown a change. Until they are known, L1 keeps none of the primary's replies.
func (rs *replicaSelector) learnSlots(ctx context.Context) (known bool) {
	s, r := rs.primary, rs.followed.Load()
	if r == nil || s.Node.ID == "" || r.slots.Load() != nil {
		return true
	}
	s.pool.Refresh()
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	slots, err := topology.AskSlots(ctx, s.Send.Redis, s.Node)
	r.mu.Lock()
	defer r.mu.Unlock()
	if known = err == nil && r.clock.Confirms(slots); known {
		r.slots.Store(slots)
	}
	return known
}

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
