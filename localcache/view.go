package localcache

import (
	"hash/maphash"
	"sync/atomic"
	"unsafe"
)

// A View is a typed cache that shares the storage and the byte budget of its [Cache] with other views. It is usable
// until either is closed.
type View[V any] struct{ view }

// view is the part of a View that does not depend on the value type. Go compiles it once, however many value types a
// program has.
type view struct {
	cache    *Cache
	hi, lo   maphash.Seed
	id       uint32
	closed   atomic.Bool
	found    lookupCounters
	overhead int64 // what an entry costs besides its payload
	name     string
}

// lastView numbers the views of the process, so that iteration can tell apart the entries of views of one type.
var lastView atomic.Uint32

// NewView returns an empty view on c. The name is only a label. Views with the same name share no entries, because each
// has its own random hash seeds.
func NewView[V any](c *Cache, name string) *View[V] {
	v := new(View[V])
	v.init(c, name, unsafe.Sizeof(entry[V]{}))
	return v
}

func (v *view) init(c *Cache, name string, entrySize uintptr) {
	*v = view{
		cache:    c,
		hi:       maphash.MakeSeed(),
		lo:       maphash.MakeSeed(),
		overhead: allocated(int(entrySize)),
		id:       lastView.Add(1) &^ twinView,
		name:     name,
	}
	c.Reserve(v.bytes())
}

// bytes is the memory of the view itself.
func (v *view) bytes() int64 {
	bytes := int64(unsafe.Sizeof(*v))
	if v.found.grown.Load() {
		bytes += int64(len(v.found.cells)) * int64(unsafe.Sizeof(counterCell{}))
	}
	return bytes
}

// Close drops the view's entries in the background. Afterwards Get misses, Fill is refused and Invalidate does nothing.
// It may be called more than once, and is not required before [Cache.Close].
func (v *view) Close() {
	c := v.cache
	c.mu.Lock() // waits for a running fill, so that no entry is added after the close
	closed := v.closed.Swap(true)
	c.mu.Unlock()
	if closed {
		return
	}
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	c.Reserve(-v.bytes())
	c.closedViews[v.id] = struct{}{}
	c.sweepRequests.Give()
}

// Name returns the name given to [NewView].
func (v *view) Name() string { return v.name }

// Key hashes a user's key for this view.
func (v *view) Key(s string) Key {
	// maphash.Comparable reaches the same hash function as maphash.String in fewer calls, which saves 8 % of a hit.
	return Key{hi: maphash.Comparable(v.hi, s), lo: maphash.Comparable(v.lo, s)}
}
