package localcache

import (
	"sync/atomic"
	"unsafe"
)

// A Token permits one fill. Take it with [View.Token] before sending the fetch, and pass it with the value to
// [View.Fill]. An invalidation of the key or the end of the shard's epoch invalidates the token at any point: before
// the fill, during it, or before the value is visible. Tokens hold no resources and may be dropped.
//
// The zero Token is neither current nor live.
type Token struct {
	shard      *Shard
	stripe     *atomic.Uint64
	generation uint64
	epoch      uint64
	beginning  uint64 // shardState.beginning when the token was taken; see Current
}

// Token returns the permit to fill k with a value that is fetched after this call. It records the invalidation count of
// the key's stripe (group of keys), and the shard's epoch. It panics if the shard belongs to another cache.
//
// While the shard retains entries from before a disconnect (see [Shard.Hold]), Token removes that entry of k and
// invalidates its token from [View.Reread]. The caller's fetch may find a newer value, and later readers must not get
// the older value.
func (v *view) Token(k Key, s *Shard) Token {
	s.mustBelongTo(v.cache)
	t, keeps := v.token(k, s)
	if keeps {
		v.cache.dropKept(k)
		t, _ = v.token(k, s)
	}
	return t
}

// token is Token without side effects. keeps reports whether the shard retains entries from before a disconnect.
func (v *view) token(k Key, s *Shard) (t Token, keeps bool) {
	stripe := v.cache.stripe(k)
	generation, state := stripe.Load(), s.state()
	t = Token{shard: s, stripe: stripe, generation: generation, epoch: state.fillEpoch, beginning: state.beginning}
	return t, state.keptFrom != epochNone
}

// Current reports whether a value fetched since the token was taken is as fresh as one fetched now. The key must not
// have been invalidated, and the shard's epoch for fills must be unchanged, or absent throughout. An invalidation of
// another key in the same stripe also makes the result false; there are 1,024 to 65,536 stripes. A reader may share
// another reader's fetch only while that fetch's token is current.
func (t Token) Current() bool {
	if t.shard == nil || t.stripe.Load() != t.generation {
		return false
	}
	state := t.shard.state()
	return state.fillEpoch == t.epoch && state.beginning == t.beginning
}

// Live reports whether the token can lead to a stored entry at all, that is, whether the shard was live when it was
// taken.
func (t Token) Live() bool { return t.epoch != epochNone }

// Of reports whether the token was taken for this shard.
func (t Token) Of(s *Shard) bool { return t.shard != nil && t.shard == s }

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
