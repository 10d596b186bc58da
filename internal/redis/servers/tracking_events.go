package servers

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/starvation"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// DeadlineOption names the option behind tracking.Options.Deadline, for error texts.
func (*Tracking) DeadlineOption() string { return "RemoteTimeout" }

// Starvation lets the tracking connection share the client's detector.
func (t *Tracking) Starvation() *starvation.Detector { return t.pool.Starvation }

// Live implements tracking.Handler.
func (t *Tracking) Live(asOf time.Time) {
	if t.pool.IsClosed() || t.replicas.follows() {
		return
	}
	t.server.pinned.Live()
	t.connected(asOf, false)
}

// Subscribed reports that the bus delivers invalidations. replayed means that it has delivered all those of an outage,
// so L1 may serve its old entries again. Unlike Live, Subscribed does not bind the data connections to the current
// server process, because a bus says nothing about which server is the primary.
func (t *Tracking) Subscribed(asOf time.Time, replayed bool) {
	if !t.pool.IsClosed() {
		t.connected(asOf, replayed)
	}
}

// connected lets L1 serve and cache the server's keys under a new source of invalidations, unless the server is
// degraded.
func (t *Tracking) connected(asOf time.Time, replayed bool) {
	s := t.server
	s.markReachable()
	protects, resumed := s.mode.connected(asOf, replayed)
	if protects {
		s.canary.restart()
		s.pool.Listener.Wake()
		s.pool.Listener.Connected(s, resumed)
	}
}

// Invalidate implements tracking.Handler.
func (t *Tracking) Invalidate(key string) {
	isTest := t.canary.pushed(key) || t.probePushed(key)
	if !isTest {
		t.pool.Listener.Invalidate(key)
	}
}

// probePushed reports whether a pushed key is that of the latest probe, and if so ends the probe's wait.
func (t *Tracking) probePushed(key string) bool { return t.probes.pushed(key) }

// Flush implements tracking.Handler. It also ends a running probe, because a flush proves that pushes arrive.
func (t *Tracking) Flush() {
	t.probes.end()
	t.flush(FlushAll)
}

// Overflow implements tracking.OverflowHandler.
func (t *Tracking) Overflow() {
	t.probes.end()
	t.flush(FlushOverflow)
}

// Gap flushes the server's entries from L1, after the bus has lost messages but stayed connected.
func (t *Tracking) Gap() { t.flush(FlushGap) }

// flush drops the server's entries from L1, because any of its keys may have changed without a push.
func (t *Tracking) flush(why FlushReason) {
	t.mode.countGap()
	t.flushShards(why)
}

// flushShards drops the entries of the server and of its replica from L1. Unlike flush, it does not add to Server.Gaps,
// the count of possibly missed invalidations.
func (t *Tracking) flushShards(why FlushReason) {
	s := t.server
	s.placement.recordFlush()
	s.Shard.Flush()
	if r := s.Replica(); r != nil {
		r.Shard.Flush()
	}
	s.pool.Listener.Flushed(why)
	t.canary.stopWaiting()
	s.pool.Listener.Wake()
}

// Lost implements tracking.Handler.
func (t *Tracking) Lost(err error) {
	if !t.replicas.follows() {
		t.disconnected(err)
	}
}

// disconnected stops L1 from serving and caching the server's keys, after the source of invalidations was lost.
func (t *Tracking) disconnected(err error) {
	s, closed := t.server, t.pool.IsClosed()
	if failedStep(err) != dial.StepPrefixes {
		t.switchUntil.Store(0)
	}
	protected := s.mode.disconnected(err, s.pool.Freeze && !closed)
	if protected && !closed {
		s.pool.Listener.Flushed(FlushReconnect)
	}
	s.pinned.Lost(isNotPrimary(err))
	t.canary.stopWaiting()
	s.pool.Listener.Wake()
	s.pool.Refresh("a server's invalidations have stopped")
}

// isNotPrimary reports whether the tracking connection or a data connection has failed because it reached a replica.
func isNotPrimary(err error) bool {
	return errors.Is(err, tracking.ErrNotPrimary) || errors.Is(err, conn.ErrNotPrimary)
}

// Confirm implements tracking.Handler. A tracker that may lack the prefix of a new cache confirms nothing.
func (t *Tracking) Confirm(asOf time.Time) {
	if !t.replicas.follows() && !t.starting.Load() {
		t.mode.confirm(asOf)
		t.replicas.switchToReplica(localcache.At(asOf))
	}
}

// WantsMigrations reports whether SlotsChanged needs the migrating slots: if L1 caches not-found results, or with
// FollowReplicas. In the latter case, the slots must match those in the replication heartbeats, which exclude migrating
// slots.
func (t *Tracking) WantsMigrations() bool { return t.pool.keepsMissing.Load() || t.pool.FollowReplicas }

// SlotsChanged flushes the server's entries from L1 if a slot has left the server or has begun to migrate, because its
// keys may then change without a push. A gained slot needs no flush.
func (t *Tracking) SlotsChanged(view tracking.Topology, migrating []int) {
	var leaving topology.SlotSet
	for _, slot := range migrating {
		leaving.Add(slot, slot)
	}
	slots := topology.OwnSlots(view).Without(&leaving)
	before := t.slots.Swap(slots)
	if before != nil && !slots.Contains(before) {
		t.flushShards(FlushTopology)
	}
}
