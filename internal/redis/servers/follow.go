package servers

import (
	"context"
	"errors"
	"fmt"
	"time"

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
