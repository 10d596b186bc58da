package mirror

import (
	"math"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

// unknown is the watermark of data that may be arbitrarily old. No read accepts it.
const unknown localcache.Instant = math.MinInt64

// A state says how recent a part of the copy is.
type state struct {
	asOf   localcache.Instant // the data reflects every write from before this instant
	passed int                // the data is newer than this many fences and flushes: see barrier
}

// barriers counts the fences and the local flushes: see mirror.barrier.
type barriers struct {
	count     int
	atFlush   int                // count at the last flush; reads may not use data from before it
	lastFence localcache.Instant // start of the last Client.Fence
}

// clientFenced records a Client.Fence that has succeeded, or has found a connection down.
func (m *mirror) clientFenced(began localcache.Instant) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.barriers.lastFence = max(m.barriers.lastFence, began)
	m.barrier()
}

// The caller of each method below holds mu.

// barrier records a fence or a flush. Later reads must see every earlier write. So they may not use a changed key that
// waits to be read, or an out-of-sync copy, even within their staleness bound. Barriers are counted and not timed,
// because equal clock readings prove no order.
func (m *mirror) barrier() {
	m.barriers.count++
	m.hitAsOf.Store(int64(unknown))
	m.advance()
}

// flush keeps later reads from using the present state of some slots, even under Config.StaleLimit.
func (m *mirror) flush(slots *topology.SlotSet) {
	m.coverage.lose(slots)
	m.barrier()
	m.barriers.atFlush = m.barriers.count
	m.wake.Give()
}

// stateOf returns how recent the copy is for a key that is not marked as changed. The empty key stands for all keys.
func (m *mirror) stateOf(key string) state {
	if m.coverage.covers(key) {
		return m.coverage.covered
	}
	return m.coverage.whole()
}

// advance checks the primaries for lost invalidations, and then advances the copy's watermark as far as they allow.
func (m *mirror) advance() {
	c := &m.coverage
	c.observe()
	if !c.live {
		return
	}
	c.covered.asOf = max(c.covered.asOf, min(c.pushed, c.placed))
	if c.placed > m.barriers.lastFence {
		c.covered.passed = m.barriers.count
	}
	if whole := c.whole(); whole.passed == m.barriers.count {
		m.hitAsOf.Store(int64(whole.asOf))
	}
}

// nextProgress returns a channel that the next call of progressed closes.
func (m *mirror) nextProgress() <-chan struct{} {
	if m.progress == nil {
		m.progress = make(chan struct{})
	}
	return m.progress
}

// progressed wakes the waiting reads, and sets the timer for the next entry that is due.
func (m *mirror) progressed() {
	if m.progress != nil {
		close(m.progress)
		m.progress = nil
	}
	m.timer.Stop()
	if len(m.schedule) > 0 {
		m.timer.Reset(m.schedule[0].due.Sub(localcache.Now()))
	}
}
