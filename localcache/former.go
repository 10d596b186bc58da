package localcache

import "unsafe"

// Former returns the value of k, even if [View.Get] refuses it because nothing confirms it. The value may be outdated
// by any amount. A caller that gets the same data again can fill that value in place of a new copy, with the returned
// cost. Former is not counted as a read.
//
// Former finds stale entries, and those from before a disconnect. In a shard without a watermark (see
// [Shard.RenewUnconfirmed]), it also finds an expired entry until 10 s after its fill.
func (v *View[V]) Former(k Key) (value *V, cost int64) {
	found, cost := v.former(k)
	return (*V)(found), cost
}

func (v *view) former(k Key) (value unsafe.Pointer, cost int64) {
	e := v.cache.index.find(k)
	if e == nil || e.view != v.id || v.closed.Load() {
		return nil, 0
	}
	if table := v.cache.shards.Load(); !table.retains(e.origin) || table.hasOutlived(e, Now()) {
		return nil, 0
	}
	return e.value(), e.cost() - v.overhead
}
