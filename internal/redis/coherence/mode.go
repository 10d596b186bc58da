package coherence

import (
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Mode says how L1's entries from one server are invalidated. Without the option Degrade, it is always ByTracking.
//
// Each switch from or to ByTracking starts a new epoch in L1, which discards the entries and the replies of running
// fetches. When the mode gets worse, it changes before the new epoch. When it gets better, it changes afterwards. So a
// fetch that may still fill L1 has seen the worse mode, and gives its entry the short TTL of that mode.
type Mode int32

// The modes, from the best to the worst.
const (
	ByTracking Mode = iota // by the server's pushes
	ByMessages             // by bus messages between the nodes
	ByTTL                  // only by each entry's TTL
	ByNothing              // L1 is not used
)

func (m Mode) String() string {
	if names := [...]string{"tracking", "broadcast", "ttl", "off"}; m >= 0 && int(m) < len(names) {
		return names[m]
	}
	return fmt.Sprintf("Mode(%d)", int(m))
}

// Degraded reports whether the server is used without tracking.
func (s *State) Degraded() bool { return s.Mode != ByTracking }

// Degrade switches to the best mode without tracking, unless the connection that showed the problem has been replaced.
func (g *Guard) Degrade(connection uint64, reason error) (changed bool) {
	s := g.lock()
	defer g.mu.Unlock()
	if s.Connection != connection || s.stopped {
		return false
	}
	s.Reason = reason
	if s.Degraded() {
		g.publish(s)
		return false
	}
	g.setMode(s, g.config.BestMode())
	if g.State().Mode == ByNothing {
		g.config.Shard.Suspend()
	} else {
		g.config.Shard.RenewUnconfirmed()
	}
	return true
}

// Promote returns to ByTracking, if the connection that has passed a test write is still live.
func (g *Guard) Promote(connection uint64) (changed bool) {
	s := g.lock()
	defer g.mu.Unlock()
	if s.Connection != connection || s.stopped || !s.Delivers() || !s.Degraded() {
		return false
	}
	g.Gaps.Add(1)
	g.config.Shard.Renew(localcache.At(g.watermark))
	s.Reason = nil
	g.setMode(s, ByTracking)
	return true
}

// UpdateMode moves a degraded server to the best mode that is available now.
func (g *Guard) UpdateMode() {
	s := g.lock()
	defer g.mu.Unlock()
	if s.Degraded() {
		g.setMode(s, g.config.BestMode())
	}
}

func (g *Guard) setMode(s State, mode Mode) {
	s.Mode, s.ModeSince = mode, time.Now()
	g.publish(s)
}
