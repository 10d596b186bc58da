package localcache

import "math/bits"

// ghosts are the fingerprints of keys that ristretto recently rejected or evicted. A new fill of such a key resizes the
// LRU window: see window.adapt. A later key overwrites an earlier key in the same slot.
type ghosts []uint32

// newGhosts remembers a quarter as many keys as the cache has entries.
func newGhosts(entries int) ghosts { return make(ghosts, entries/4) }

func (g ghosts) bytes() int64 { return int64(len(g)) * 4 }

func (g ghosts) slot(k Key) *uint32 {
	i, _ := bits.Mul64(k.hi, uint64(len(g)))
	return &g[i]
}

func (g ghosts) add(k Key) { *g.slot(k) = uint32(k.lo) | 1 }

// remove reports whether k is remembered, and forgets it.
func (g ghosts) remove(k Key) bool {
	slot := g.slot(k)
	if *slot != uint32(k.lo)|1 {
		return false
	}
	*slot = 0
	return true
}
