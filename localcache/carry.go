package localcache

import "unsafe"

// Carry returns the cached value of k, if the caller may merge it with new data and fill the result under t. One key
// can thus hold a set of values, where each addition refills the whole set.
//
// The entry must be of t's epoch, and k must not have been invalidated since t was taken. A later invalidation cancels
// the fill under t. The value may have expired. It is shared and must not be modified.
//
// Carry often returns nil for an entry that [View.Get] would serve: a later invalidation of another key in the stripe
// is enough.
func (v *View[V]) Carry(k Key, t Token) *V { return (*V)(v.carry(k, t)) }

func (v *view) carry(k Key, t Token) unsafe.Pointer {
	c := v.cache
	if !t.Live() || v.closed.Load() || c.closed() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// An invalidation removes its key's entry, so an entry that is still in the index is valid. If t is current, no
	// invalidation of k has arrived since the caller took t either.
	e := c.index.find(k)
	if e == nil || e.view != v.id || e.origin != originOf(t.epoch, t.shard.index) || t.stripe.Load() != t.generation {
		return nil
	}
	return e.value()
}
