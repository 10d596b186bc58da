package servers

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

// A server pushes each write to each node, which slows down a primary with many nodes.
// With FollowReplicas, a replica pushes in its place.
// The replica's connection then protects the primary's shard, and replication heartbeats give the watermark.
//
// A node starts on the primary, and switches once a replica keeps up. The switch keeps L1, because the two connections
// overlap. If the replica is lost, another one may take over. Otherwise the node falls back to the primary.

// errDropped is why a replica that is gone or unusable is left.
var errDropped = errors.New("nearcache: the replica is no longer followed")

// follows reports whether a replica pushes in place of the primary.
func (rs *replicaSelector) follows() bool { return rs.followed.Load() != nil }

// requirePrimary keeps replicas from becoming the source until a connection to the primary has opened.
func (rs *replicaSelector) requirePrimary() { rs.needPrimary.Store(true) }

func (rs *replicaSelector) wakeFallback() { rs.moved.Give() }

// switchToReplica follows the candidate, if its pushes began before asOf, the watermark of the present source.
func (rs *replicaSelector) switchToReplica(asOf localcache.Instant) {
	s, r := rs.primary, rs.candidate.Load()
	if r != nil && s.MayFollowReplica() && !s.Degraded() {
		r.takeOver(asOf)
	}
}

// takeOver implements switchToReplica under the replica's lock.
func (r *replicaState) takeOver(asOf localcache.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	overlaps := r.up && localcache.Instant(r.since.Load()) <= asOf
	if !overlaps || !r.usable() || r.clock.Primary() != r.primary.RunID() {
		return
	}
	if r.primary.inCluster() {
		slots := r.primary.slots()
		if !r.clock.Confirms(slots) {
			return
		}
		r.slots.Store(slots)
	}
	r.selector.follow(r)
}

// follow makes a replica the source in place of a live one. The caller holds the replica's lock.
func (rs *replicaSelector) follow(r *replicaState) {
	rs.followed.Store(r)
	rs.wakeFallback()
}

// onReplicaWatermark advances the primary's watermark, or makes the replica the source if there is none.
// The caller holds the replica's lock.
func (rs *replicaSelector) onReplicaWatermark(r *replicaState, asOf localcache.Instant) {
	s, followed := rs.primary, rs.followed.Load()
	if rs.pool.IsClosed() || s.Degraded() {
		return
	}
	isCandidate := rs.candidate.Load() == r
	vacant := followed == nil && s.Tracking.ownSource() == nil && !rs.needPrimary.Load()
	switch {
	case followed == r && s.Shard.Live():
		s.mode.confirm(asOf.Time())
		if !isCandidate {
			rs.switchToReplica(asOf)
		}
	case followed == r, vacant && isCandidate && r.keepsUp(asOf):
		rs.restartOn(r, asOf)
	}
}

// restartOn starts a new epoch with a replica as the source. The caller holds the replica's lock.
func (rs *replicaSelector) restartOn(r *replicaState, asOf localcache.Instant) {
	s := rs.primary
	samePrimary := s.pinned.Vouch(r.clock.Primary())
	if !samePrimary {
		return
	}
	rs.followed.Store(r)
	s.Tracking.connected(asOf.Time(), false)
	rs.wakeFallback()
}

// yieldToPrimary makes the primary the source until the replica keeps up again.
func (r *replicaState) yieldToPrimary(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isFollowed() {
		r.selector.requirePrimary()
		r.selector.unfollow(r, why)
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
	t.replicaLeft(why)
	rs.wakeFallback()
}

// learnSlots asks the primary for its slots after a heartbeat has shown a change.
// Until they are known, L1 keeps none of the primary's replies.
func (rs *replicaSelector) learnSlots(ctx context.Context) (known bool) {
	s, r := rs.primary, rs.followed.Load()
	if r == nil || !s.inCluster() || r.slots.Load() != nil {
		return true
	}
	s.pool.Refresh()
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	slots, err := r.stableSlots.Ask(ctx, s.Send.Redis, s.Node)
	if err != nil {
		return false
	}
	return r.adoptSlots(slots)
}

// adoptSlots takes the primary's slots, if the replication heartbeats confirm them.
func (r *replicaState) adoptSlots(slots *topology.SlotSet) (confirmed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.clock.Confirms(slots) {
		return false
	}
	r.slots.Store(slots)
	return true
}
