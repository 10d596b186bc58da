package servers

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Mode says how L1's entries from one server are invalidated.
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

// modeState changes a server's mode and its shard (L1's state for that server) together, under one lock. Without
// Degrade, the mode is always ByTracking.
//
// Each switch from or to ByTracking starts a new epoch in L1, which discards the entries and the replies of running
// fetches. When the mode gets worse, it changes before the new epoch. When it gets better, it changes afterwards. So a
// fetch that may still fill L1 has seen the worse mode, and gives its entry the short TTL of that mode.
type modeState struct {
	shard     *localcache.Shard
	closed    *atomic.Bool      // points to Pool.closed
	changed   background.Signal // wakes recoveryLoop
	mode      atomic.Int32
	gaps      atomic.Uint64 // the result of Server.Gaps
	lostEpoch atomic.Uint64 // L1's epoch when the last tracking connection was lost: see Server.LatestEpoch

	mu          sync.Mutex
	up          bool      // the tracking connection is live, even if the server is degraded
	connections uint64    // how many tracking connections have been live; also the number of the latest
	watermark   time.Time // the connection's watermark, which L1 does not use while degraded
	since       time.Time // when the mode last changed, or zero
	reason      error     // why the mode is not ByTracking
}

func (m *modeState) load() Mode     { return Mode(m.mode.Load()) }
func (m *modeState) degraded() bool { return m.load() != ByTracking }

// connection returns the number of the latest tracking connection, and whether it is live.
func (m *modeState) connection() (number uint64, up bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.connections, m.up
}

// lastChange implements Tracking.ModeSince.
func (m *modeState) lastChange() (since time.Time, reason error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.since, m.reason
}

func (m *modeState) countGap() { m.gaps.Add(1) }

// connected handles a new tracking connection, and reports whether L1 now relies on it. L1 does not if the server is
// degraded, because the connection must first pass a test write. replayed means that a bus has delivered every
// invalidation of its outage. L1 then serves its old entries again if it still has them, and resumed is true.
func (m *modeState) connected(asOf time.Time, replayed bool) (protects, resumed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.up, m.watermark = true, asOf
	m.connections++
	if m.degraded() {
		m.changed.Give()
		return false, false
	}
	resumed = replayed && m.shard.Resume(localcache.At(asOf))
	if !resumed {
		m.countGap()
		m.shard.Restart(localcache.At(asOf))
	}
	m.suspendIfClosed()
	return true, resumed
}

// disconnected stops L1 from serving the server's entries, and reports whether L1 had relied on the lost connection.
// With freeze, ServeStale may still serve the entries.
func (m *modeState) disconnected(why error, freeze bool) (protected bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.up = false
	if epoch := m.shard.Epoch(); epoch != 0 {
		m.lostEpoch.Store(epoch)
	}
	m.changed.Give()
	switch {
	case m.degraded():
		return false
	case failedStep(why) == dial.StepDoubt: // a push was missed, so the entries may be stale by any amount
		m.shard.Doubt()
	case freeze:
		m.shard.Freeze()
	default:
		m.shard.Hold()
	}
	return true
}

// failedStep returns the step at which a tracking connection went down.
// It is "" for other errors, such as a wrong role.
func failedStep(why error) string {
	if failure, ok := errors.AsType[*tracking.LinkError](why); ok && errors.Is(failure.Kind, tracking.ErrLinkDown) {
		return failure.Step
	}
	return ""
}

// confirm advances the watermark of the connection, and that of the shard unless the server is degraded.
func (m *modeState) confirm(asOf time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watermark = asOf
	if !m.degraded() {
		m.shard.Confirm(localcache.At(asOf))
	}
}

// degrade switches from ByTracking to the mode that best returns, and drops the server's entries from L1. It does
// nothing if the tracking connection with this number, which showed the problem, has since been replaced.
func (m *modeState) degrade(connection uint64, reason error, best func() Mode) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.connections != connection {
		return false
	}
	m.reason = reason
	if m.degraded() {
		return false
	}
	m.set(best())
	if m.load() == ByNothing {
		m.shard.Suspend()
	} else {
		m.shard.RenewUnconfirmed()
	}
	m.suspendIfClosed()
	return true
}

// promote returns to ByTracking, if the tracking connection with this number, which has passed a test write, is still
// live.
func (m *modeState) promote(connection uint64) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.up || m.connections != connection || !m.degraded() {
		return false
	}
	m.countGap()
	m.shard.Renew(localcache.At(m.watermark))
	m.set(ByTracking)
	m.reason = nil
	m.suspendIfClosed()
	return true
}

// updateDegraded moves a degraded server to the best mode that is available now.
func (m *modeState) updateDegraded(best func() Mode) { m.ifDegraded(func() { m.set(best()) }) }

// set changes the mode. The caller holds mu.
func (m *modeState) set(mode Mode) {
	m.mode.Store(int32(mode))
	m.since = time.Now()
}

// suspendIfClosed suspends the shard again if the pool is closed. Otherwise a reconnect that races with Close could
// restart the shard after Pool.Suspend, and a closed client would serve from L1.
func (m *modeState) suspendIfClosed() {
	if m.closed.Load() {
		m.shard.Suspend()
	}
}

// ifDegraded calls do under the lock if the server is degraded, and reports whether it did.
func (m *modeState) ifDegraded(do func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.degraded() {
		return false
	}
	do()
	return true
}
