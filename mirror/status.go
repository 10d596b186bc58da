package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Stats describe a mirror. Counters start at New.
type Stats struct {
	Keys        int           // present keys
	Unreadable  int           // present keys that read as an error
	Bytes       int64         // memory that counts towards Config.MaxBytes
	Age         time.Duration // age of the copy, apart from leased keys; normally below MaxStaleness/2
	Scans       uint64        // complete scans of one or more primaries
	StaleReads  uint64        // reads that got a stale answer under Config.StaleLimit
	FailedReads uint64        // reads that failed because of an outage, a lease or the byte limit
	Err         error         // why the mirror is out of sync or reads fail, or nil
}

// status has what a mirror only reports, in its Stats and in Client.Health.
type status struct {
	failure  error // the error of the last read that failed
	failedAt localcache.Instant
	exposure
	stats Stats
}

// Stats returns the current statistics. It does not use the network.
func (m *Mirror[V]) Stats() Stats { return m.core.currentStats() }

func (m *mirror) currentStats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, stats := localcache.Now(), m.stats
	m.advance()
	notBefore, oldest := now.Add(-m.node.MaxStaleness), m.coverage.whole().asOf
	var ofKey, ofLease error
	for key, k := range m.marks {
		if !k.leased {
			oldest = min(oldest, k.asOf)
		}
		switch {
		case k.leased && ofLease == nil && k.asOf < notBefore:
			ofLease = keyError(key, k.err)
		case !k.leased && ofKey == nil && (k.err != nil || k.asOf < notBefore && !m.coverage.incomplete()):
			ofKey = keyError(key, k.err)
		}
	}
	var ofAll, ofRead error
	if m.coverage.whole().asOf < notBefore {
		ofAll = m.whyBehind()
	}
	if oldest <= m.failedAt { // report the last failed read until the whole copy is newer than that read
		ofRead = m.failure
	}
	if oldest == unknown {
		oldest = m.emptied
	}
	stats.Age = max(now.Sub(oldest), 0) // a heartbeat may have advanced the watermark past now
	stats.Err = cmp.Or(m.broken, stats.Err, ofKey, ofAll, ofRead, ofLease)
	return stats
}

// whyBehind returns why the copy as a whole is too old, if the last sync has not failed. The caller holds mu.
func (m *mirror) whyBehind() error {
	if m.coverage.live && !m.coverage.incomplete() {
		return errBehind
	}
	return cmp.Or(m.keyRange.checkTracked(), errRescans)
}

func (m *mirror) snapshot() telemetry.MirrorSnapshot {
	s := m.currentStats()
	// The oversized copy was discarded. Report it as full, so that an alert on memory usage keeps firing.
	if errors.Is(s.Err, ErrTooLarge) {
		s.Bytes = m.maxBytes
	}
	return telemetry.MirrorSnapshot{
		Keys: int64(s.Keys), Unreadable: int64(s.Unreadable), MemoryUsage: s.Bytes, MemoryLimit: m.maxBytes, Staleness: s.Age,
		Scans: int64(s.Scans), StaleReads: int64(s.StaleReads), FailedReads: int64(s.FailedReads),
	}
}

// health is the mirror's part of Client.Health.
func (m *mirror) health() (h node.MirrorHealth) {
	stats := m.currentStats()
	h.Warning = m.evictionWarning()
	m.mu.Lock()
	defer m.mu.Unlock()
	bound, whole := m.node.MaxStaleness, m.coverage.whole()
	h.Unloaded = m.published && !m.loaded
	oldestAllowed := localcache.Now().Add(-max(bound, m.staleLimit))
	h.Answers = m.broken == nil && whole.passed >= m.barriers.atFlush && whole.asOf >= oldestAllowed
	switch {
	case !m.published:
	case !m.loaded:
		h.Failure = fmt.Sprintf("the mirror %q has not loaded yet: %v", m.keys.Cache, cmp.Or(stats.Err, errRescans))
	case m.broken != nil || stats.Err != nil && stats.Age > bound:
		h.Failure = fmt.Sprintf("the mirror %q is out of sync: %v", m.keys.Cache, stats.Err)
	}
	return h
}
