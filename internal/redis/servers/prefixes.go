package servers

import (
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// wantedPrefixes returns the prefixes that the tracking connections have, now or soon.
func (p *Pool) wantedPrefixes() []string { return *p.wanted.Load() }

// Tracked returns the prefixes under which L1 may hold entries.
func (p *Pool) Tracked() []string { return *p.usable.Load() }

// SetTracked sets the result of Tracked. Every live connection must track these prefixes.
func (p *Pool) SetTracked(prefixes []string) { p.usable.Store(&prefixes) }

// Retrack changes the prefixes of all tracking connections. When it returns, none is live with other prefixes.
// The pool must not read replicas.
func (p *Pool) Retrack(prefixes []string) {
	if p.primaries != nil { // a server that opens meanwhile is in the routing already, or retracks by itself
		release := p.primaries.holdRouting()
		defer release()
	}
	p.retracking.Lock()
	defer p.retracking.Unlock()
	before := *p.wanted.Swap(&prefixes)
	if slices.Equal(before, prefixes) {
		return
	}
	for _, s := range p.All() {
		s.Tracking.expectSwitch(tracking.DefaultMaxBackoff + p.Redis.Dialer.Timeout)
		s.Tracking.retrack()
		s.replicas.retrack()
	}
}

// withStablePrefixes calls do while no Retrack runs.
func (p *Pool) withStablePrefixes(do func()) {
	p.retracking.Lock()
	defer p.retracking.Unlock()
	do()
}

// expectSwitch makes Switching true for a time, unless there is an outage already.
func (t *Tracking) expectSwitch(within time.Duration) {
	if t.server.Shard.Live() || t.Switching() {
		t.switchUntil.Store(int64(localcache.Now().Add(within)))
	}
}

// retrack gives the server's own connection the current prefixes.
func (t *Tracking) retrack() {
	if tracker, ok := t.ownSource().(*tracking.Tracker); ok {
		_ = tracker.Follow(t.prefixes()) // it fails only for AllKeys, which never changes
	}
}

// prefixes returns the pool's prefixes. A replica that may be followed adds its heartbeats.
func (t *Tracking) prefixes() []string {
	s, wanted := t.server, t.pool.wantedPrefixes()
	heartbeats := replica.HeartbeatsOf(s.Node.Address)
	if s.Primary == nil || !s.Primary.MayFollowReplica() || lists.UnderOneOf(heartbeats, wanted) {
		return wanted
	}
	return append(slices.Clone(wanted), heartbeats)
}
