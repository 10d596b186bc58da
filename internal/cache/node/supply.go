package node

import "sync/atomic"

// A Supply records where the items of a cache come from, and so what a deletion costs.
// All methods may be called from any goroutine.
type Supply struct {
	// Configured means that the cache can restore each item by itself, as with Config.Load. Set it before use.
	Configured bool

	getFunc  atomic.Bool
	setAlone atomic.Bool
}

// NoteGetFunc records that a reader has brought its own loader. Only the first call writes, because hits call it too.
func (s *Supply) NoteGetFunc() {
	if !s.getFunc.Load() {
		s.getFunc.Store(true)
	}
}

// NoteSetAlone records that this node writes an item to Redis and not to the source. Call it before the command.
func (s *Supply) NoteSetAlone() {
	if !s.setAlone.Load() {
		s.setAlone.Store(true)
	}
}

// HasLoader reports whether reads load the items that Redis lacks.
func (s *Supply) HasLoader() bool { return s.Configured || s.getFunc.Load() }

// MaySweep reports whether all items may be deleted in place of a few. The loaders of GetFunc restore only the items
// that are read with them, so Redis may hold the only copy of an item that was set.
func (s *Supply) MaySweep() bool { return s.Configured || s.getFunc.Load() && !s.setAlone.Load() }
