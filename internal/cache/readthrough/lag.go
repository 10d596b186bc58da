package readthrough

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// LagMarks record when keys last changed. A load that begins within Config.SourceLag of a change may still see the old state.
// Keys share marks by hash. All methods may be called on nil.
type LagMarks struct {
	lag   time.Duration
	all   atomic.Int64
	byKey [8192]atomic.Int64
}

// NewLagMarks returns nil if the source does not lag.
func NewLagMarks(lag time.Duration) *LagMarks {
	if lag == 0 {
		return nil
	}
	return &LagMarks{lag: lag}
}

// Mark records a change of one key.
func (l *LagMarks) Mark(k localcache.Key) {
	if l != nil {
		l.byKey[k.Part(len(l.byKey))].Store(int64(localcache.Now()))
	}
}

// MarkAll records a change of all keys.
func (l *LagMarks) MarkAll() {
	if l != nil {
		l.all.Store(int64(localcache.Now()))
	}
}

// Within reports whether a load that began at the given instant may predate a change of the key.
func (l *LagMarks) Within(k localcache.Key, began localcache.Instant) bool {
	return l != nil && l.covers(&l.byKey[k.Part(len(l.byKey))], began) || l.allWithin(began)
}

func (l *LagMarks) allWithin(began localcache.Instant) bool {
	return l != nil && l.covers(&l.all, began)
}

func (l *LagMarks) covers(mark *atomic.Int64, began localcache.Instant) bool {
	return began < localcache.Instant(mark.Load()).Add(l.lag)
}
