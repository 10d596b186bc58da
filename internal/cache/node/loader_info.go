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
	read    atomic.Bool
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

// NoteRead records that this node has read the cache. A hit need not call it, because the first read is a miss.
func (i *LoaderInfo) NoteRead() {
	if !i.read.Load() {
		i.read.Store(true)
	}
}

// WasRead reports whether NoteRead has been called. Until then, nobody knows whether readers bring their own loader.
func (i *LoaderInfo) WasRead() bool { return i.read.Load() }
