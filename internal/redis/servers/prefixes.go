package servers

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// prefixes are Options.Prefixes, without those that Client.SetUntracked has turned off.
type prefixes struct {
	requested atomic.Pointer[[]string] // of the tracking connections, now or soon
	usable    atomic.Pointer[[]string] // under which L1 may hold entries
	changing  sync.Mutex               // held while the connections change their prefixes, and while a replica becomes a candidate
}

func (p *prefixes) wanted() []string { return *p.requested.Load() }

// Tracked returns the prefixes under which L1 may hold entries.
func (p *Pool) Tracked() []string { return *p.prefixes.usable.Load() }

// SetTracked sets the result of Tracked. Every live connection must track these prefixes.
func (p *Pool) SetTracked(prefixes []string) { p.prefixes.usable.Store(&prefixes) }

// Retrack changes the prefixes of all tracking connections. When it returns, none is live with other prefixes. The pool must not read replicas.
func (p *Pool) Retrack(prefixes []string) {
	if p.primaries != nil { // a server that opens meanwhile is in the routing already, or retracks by itself
		p.primaries.mu.Lock()
		defer p.primaries.mu.Unlock()
	}
	p.prefixes.changing.Lock()
	defer p.prefixes.changing.Unlock()
	if slices.Equal(*p.prefixes.requested.Swap(&prefixes), prefixes) {
		return
	}
	for _, s := range p.All() {
		if s.Shard.Live() || s.Tracking.Switching() {
			s.Tracking.switchUntil.Store(int64(localcache.Now().Add(tracking.DefaultMaxBackoff + p.Redis.Dialer.Timeout)))
		}
		s.Tracking.retrack()
		for _, r := range []*replicaState{s.replicas.candidate.Load(), s.replicas.followed.Load()} {
			if r != nil {
				r.server.Tracking.retrack()
			}
		}
	}
}

// retrack gives the server's own connection the current prefixes.
func (t *Tracking) retrack() {
	if own := t.own.Load(); own != nil {
		if tracker, ok := (*own).(*tracking.Tracker); ok {
			_ = tracker.Follow(t.prefixes()) // it fails only for AllKeys, which never changes
		}
	}
}

// prefixes returns the pool's prefixes. A replica that may be followed adds its heartbeats.
func (t *Tracking) prefixes() []string {
	s, wanted := t.server, t.server.pool.prefixes.wanted()
	heartbeats := replica.HeartbeatsOf(s.Node.Address)
	if s.Primary == nil || !s.Primary.MayFollowReplica() || lists.UnderOneOf(heartbeats, wanted) {
		return wanted
	}
	return append(slices.Clone(wanted), heartbeats)
}
