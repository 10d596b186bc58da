package node

import "sync/atomic"

// A LoaderInfo records where the items of a cache come from, and so what a deletion costs.
// All methods may be called from any goroutine.
type LoaderInfo struct {
	// Configured means that the cache can restore each item by itself, as with Config.Load. Set it before use.
	// The loader of GetFunc may only supply a default, such as an empty cart, for an item that exists only in Redis.
	Configured bool

	getFunc atomic.Bool
}

// NoteGetFunc records that a reader has brought its own loader. Only the first call writes, because hits call it too.
func (i *LoaderInfo) NoteGetFunc() {
	if !i.getFunc.Load() {
		i.getFunc.Store(true)
	}
}

// HasLoader reports whether reads load the items that Redis lacks.
func (i *LoaderInfo) HasLoader() bool { return i.Configured || i.getFunc.Load() }
