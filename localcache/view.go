package localcache

import (
	"hash/maphash"
	"math"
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

// Result is what [View.Get] found.
type Result uint8

const (
	// Miss: nothing that may be served.
	Miss Result = iota
	// Hit: a value that may be served.
	Hit
	// Stale: a value that would be a hit, but its shard's watermark is earlier than notBefore. [Shard.Confirm] can make
	// it a hit.
	Stale

	results = iota
)

// String returns "miss", "hit" or "stale".
func (r Result) String() string {
	switch r {
	case Hit:
		return "hit"
	case Stale:
		return "stale"
	default:
		return "miss"
	}
}

// Get looks k up. The value is served, as a Hit, if
//
//   - its shard is in the epoch in which it was fetched,
//   - now is before its deadline,
//   - no invalidation of k began after its token was taken and returned before Get was called, and
//   - its shard's watermark, at some moment during the call, was not earlier than notBefore; if this alone fails,
//     the result is Stale.
//
// To accept staleness d, read the clock before the call and pass now and now.Add(-d). The result points into the entry
// and stays valid while it is held. The value is shared with all other readers and must not be modified.
//
// Get neither allocates nor takes a lock, except at the view's first hit, which allocates the hit counters.
func (v *View[V]) Get(k Key, now, notBefore Instant) (*V, Result) {
	value, result := v.get(k, now, notBefore)
	return (*V)(value), result
}

func (v *view) get(k Key, now, notBefore Instant) (value unsafe.Pointer, result Result) {
	c := v.cache
	e, result := c.read(c.shards.Load(), v.id, k, now, notBefore)
	if result != Hit || v.closed.Load() {
		return v.miss(e, result)
	}
	if !v.found.grown.Load() {
		v.grow()
	}
	v.found.pick().found[Hit].Add(1)
	return e.value(), Hit
}

// miss is the slow path of Get, for a miss or a stale entry.
func (v *view) miss(e *header, result Result) (unsafe.Pointer, Result) {
	if result != Stale || v.closed.Load() {
		v.found.cell().found[Miss].Add(1)
		return nil, Miss
	}
	v.found.cell().found[Stale].Add(1)
	return e.value(), Stale
}

// read looks k up, and checks the entry against table. The caller must have loaded table before the call: see
// shardTable.
func (c *Cache) read(table *shardTable, view uint32, k Key, now, notBefore Instant) (*header, Result) {
	e := c.index.first(k).guess(k.tag())
	if e == nil || e.lo != k.lo || e.hi != k.hi {
		e = c.index.find(k)
	}
	if e == nil || table == nil {
		return nil, Miss
	}
	if e.view != view || now >= e.deadline || e.origin.shard() >= len(*table) {
		return nil, Miss
	}
	shard := &(*table)[e.origin.shard()]
	if shard.epoch != e.origin.epoch() {
		return nil, Miss
	}
	if shard.asOf < notBefore {
		return e, Stale
	}
	e.hit()
	return e, Hit
}

// grow allocates the view's striped hit counters at its first hit, and charges the budget for them.
func (v *view) grow() {
	c := v.cache
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	if !v.found.grown.Load() {
		before := v.bytes()
		v.found.grow()
		if !v.closed.Load() { // a closed view would never release the reservation
			c.Reserve(v.bytes() - before)
		}
	}
}

// FillResult is the outcome of [View.Fill].
type FillResult uint8

const (
	// Filled: the value is visible. ristretto decides later whether it stays.
	Filled FillResult = iota
	// FillInvalidated: the key, or another key of its stripe (group of keys), was invalidated after the token was
	// taken.
	FillInvalidated
	// FillEpoch: the shard was not live when the token was taken, or its epoch has ended since.
	FillEpoch
	// FillCapacity: the value is larger than the part of the budget that entries may use, or than 8 GiB.
	FillCapacity
	// FillClosed: the cache or the view is closed.
	FillClosed

	fillResults
)

// String returns "filled", "invalidated", "epoch", "capacity" or "closed".
func (r FillResult) String() string {
	switch r {
	case Filled:
		return "filled"
	case FillInvalidated:
		return "invalidated"
	case FillEpoch:
		return "epoch"
	case FillCapacity:
		return "capacity"
	default:
		return "closed"
	}
}

// Fill stores a value that was fetched after the token was taken. The caller computes deadline from the value's TTL, or
// passes [Never]. cost is the heap in bytes behind the value's pointers, such as the contents of a string or slice. A
// negative cost counts as zero. Fill adds the size of the entry itself, which includes V.
//
// A token for another key counts as invalidated, if Fill can detect it. Either of two overlapping fills of a key may
// win. Once the later of two fills has returned, the earlier value is no longer served. Fill does not wait for
// ristretto.
func (v *View[V]) Fill(k Key, t Token, value V, deadline Instant, cost int64) FillResult {
	result := v.check(k, t, cost)
	if result != Filled {
		return v.refuse(k, t, result)
	}
	e := &entry[V]{value: value}
	return v.put(k, t, &e.header, deadline, cost)
}

// put completes a new entry, and stores it.
func (v *view) put(k Key, t Token, e *header, deadline Instant, cost int64) FillResult {
	e.hi, e.lo = k.hi, k.lo
	e.origin = originOf(t.epoch, t.shard.index)
	e.deadline = deadline
	e.seen.Store(uint64(Now()) << hitBits)
	e.view = v.id
	e.weight = weightOf(v.cost(cost))
	return v.cache.put(e, t, &v.closed)
}

// refuse counts a fill that check has rejected.
func (v *view) refuse(k Key, t Token, result FillResult) FillResult {
	c := v.cache
	if result == FillEpoch && t.shard != nil && t.shard.cache == c && t.shard.Keeps() {
		c.dropKept(k) // the refused value may be newer than k's retained entry, which must not be served after it
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fills[result]++
	return result
}

// check rejects a fill early, to save work. The authoritative checks come later, under the lock or at the read:
// Cache.put checks for an invalidation since the token was taken, and reads check the shard's epoch.
func (v *view) check(k Key, t Token, cost int64) FillResult {
	c := v.cache
	switch {
	case v.closed.Load() || c.closed():
		return FillClosed
	case !t.Live() || t.shard.cache != c || t.shard.state().fill != t.epoch:
		return FillEpoch
	case t.stripe != c.stripe(k) || t.stripe.Load() != t.generation:
		return FillInvalidated
	case v.cost(cost) > maxCost:
		return FillCapacity
	}
	return Filled
}

// cost is what the budget is charged for a payload.
func (v *view) cost(payload int64) int64 {
	payload = max(payload, 0)
	if payload > math.MaxInt64-v.overhead {
		return math.MaxInt64
	}
	return v.overhead + payload
}

// Cause is the origin of an invalidation.
type Cause uint8

const (
	// Tracking: the server pushed an invalidation.
	Tracking Cause = iota
	// Broadcast: another node sent one over the bus.
	Broadcast
	// Local: this process wrote.
	Local

	causes
	uncounted // the cause of View.Discard, which the statistics do not count as an invalidation
)

// String returns "tracking", "broadcast" or "local".
func (c Cause) String() string {
	switch c {
	case Tracking:
		return "tracking"
	case Broadcast:
		return "broadcast"
	default:
		return "local"
	}
}

// Invalidate evicts k and invalidates all its earlier tokens. No Get that begins after Invalidate returns serves a
// value filled with such a token. It reports whether there was an entry to evict.
func (v *view) Invalidate(k Key, cause Cause) (evicted bool) {
	if v.closed.Load() || !v.cache.invalidate(k, cause) {
		return false
	}
	v.cache.recent.add(k, cause)
	return true
}

// Discard is [View.Invalidate] for a change that is no write, such as the caller's own load. It does not count as an
// invalidation, and an evicted entry counts as replaced.
func (v *view) Discard(k Key) (evicted bool) {
	return !v.closed.Load() && v.cache.invalidate(k, uncounted)
}
