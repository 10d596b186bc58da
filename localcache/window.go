package localcache

import "math/bits"

// A window is the LRU queue that holds new entries before they are offered to ristretto, as in W-TinyLFU. A fill is
// visible there at once, and a key can collect hits before ristretto judges it by frequency.
//
// The window grows on a fill of a key that the store just rejected, and shrinks on a fill of a key that it just
// evicted. [Cache.mu] guards it.
type window struct {
	end     header // the sentinel of the circular list of entries
	entries int
	bytes   int64
	target  int64 // bytes that the window is meant to hold

	rejected, evicted ghosts
}

const (
	// minWindow and maxWindow bound the window, in percent of the room for entries.
	minWindow, maxWindow = 1, 80

	// windowStep is how far the window's target size moves when a rejected or evicted key is filled again, in multiples
	// of that entry's cost.
	windowStep = 2
)

func (w *window) init() { w.end.newer, w.end.older = &w.end, &w.end }

// plan sizes the tables of recently rejected and evicted keys for a cache with the given number of entries.
func (w *window) plan(entries int) { w.rejected, w.evicted = newGhosts(entries), newGhosts(entries) }

func (w *window) oldest() *header { return w.end.newer }

func (h *header) inWindow() bool { return h.newer != nil }

func (w *window) push(e *header) {
	e.newer, e.older = &w.end, w.end.older
	e.older.newer, w.end.older = e, e
	w.entries++
	w.bytes += e.cost()
}

func (w *window) remove(e *header) {
	e.older.newer, e.newer.older = e.newer, e.older
	e.newer, e.older = nil, nil
	w.entries--
	w.bytes -= e.cost()
}

// adapt grows the window's target size if ristretto recently rejected the key of the new entry e, and shrinks it if
// ristretto recently evicted that key. room is the cache's capacity for entries.
func (w *window) adapt(e *header, room int64) {
	if w.rejected.remove(e.key()) {
		w.target += windowStep * e.cost()
	} else if w.evicted.remove(e.key()) {
		w.target -= windowStep * e.cost()
	}
	w.target = min(max(w.target, room*minWindow/100), room*maxWindow/100)
}

// windowTarget returns the bytes that the LRU window should hold. That is at least two entries of average cost, within
// the limit of maxWindow. The caller holds mu.
func (c *Cache) windowTarget(room int64) int64 {
	return min(max(c.window.target, 2*c.averageCost()), room*maxWindow/100)
}

// leastRecent returns the entry that is next to leave the window, which must not be empty. An entry that was hit gets
// another turn. The caller holds mu.
func (c *Cache) leastRecent() *header {
	const maxTurns = 64
	for range maxTurns {
		e := c.window.oldest()
		hits := e.takeHits(maxHits)
		if hits == 0 {
			break
		}
		c.window.remove(e)
		c.window.push(e)
		c.reportHits(e, hits)
	}
	return c.window.oldest()
}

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
