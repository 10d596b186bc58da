package localcache

import "unsafe"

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
