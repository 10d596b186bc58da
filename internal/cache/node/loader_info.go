package node

import "sync/atomic"

// A LoaderInfo records whether a cache can load its items again, and so whether deleting a key from Redis is safe. All
// methods may be called from any goroutine.
type LoaderInfo struct {
	// Configured means that the cache can restore each item by itself, as with Config.Load. Set it before use. A loader
	// of GetFunc does not count: it may only supply a default, such as an empty cart, for an item that exists only in
	// Redis.
	Configured bool

	getFunc atomic.Bool
}

// NoteGetFunc records that a reader has passed its own loader to GetFunc. Only the first call writes to memory, because
// hits call it too.
func (i *LoaderInfo) NoteGetFunc() {
	if !i.getFunc.Load() {
		i.getFunc.Store(true)
	}
}

// HasLoader reports whether reads load the items that Redis lacks.
func (i *LoaderInfo) HasLoader() bool { return i.Configured || i.getFunc.Load() }
