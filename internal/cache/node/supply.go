package node

import "sync/atomic"

// A Supply records where the items of a cache come from, and so what a deletion costs.
// All methods may be called from any goroutine.
type Supply struct {
	// Configured means that the cache can restore each item by itself, as with Config.Load. Set it before use.
	// The loader of GetFunc may only supply a default, such as an empty cart, for an item that exists only in Redis.
	Configured bool

	getFunc atomic.Bool
}

// NoteGetFunc records that a reader has brought its own loader. Only the first call writes, because hits call it too.
func (s *Supply) NoteGetFunc() {
	if !s.getFunc.Load() {
		s.getFunc.Store(true)
	}
}

// HasLoader reports whether reads load the items that Redis lacks.
func (s *Supply) HasLoader() bool { return s.Configured || s.getFunc.Load() }
