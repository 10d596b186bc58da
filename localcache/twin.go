package localcache

// twinView is the bit in a view's id that marks its entries as fallback copies: see [NewTwinView].
const twinView = 1 << 31

// NewTwinView is [NewView] for fallback copies (twins) of another view's entries (originals). Fill a twin under the
// [Key.Twin] of its original's key. A twin is seldom read, so the original's hits count for the twin too. If a twin is
// evicted for lack of room, so is its original, and the next miss fills both again.
func NewTwinView[V any](c *Cache, name string) *View[V] {
	v := NewView[V](c, name)
	v.id |= twinView
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasTwins = true
	return v
}

// originalOf returns the entry of which e is the fallback copy, or nil: see NewTwinView.
func (c *Cache) originalOf(e *header) *header {
	if e.view&twinView == 0 {
		return nil
	}
	return c.index.find(e.key().Twin())
}

// reportHits queues the hits of an entry for ristretto, and credits them to the entry's fallback copy too: see
// NewTwinView. The caller holds mu.
func (c *Cache) reportHits(e *header, hits int) {
	c.backlog.accessed(e, hits)
	if hits == 0 || !c.hasTwins || e.view&twinView != 0 {
		return
	}
	if twin := c.index.find(e.key().Twin()); twin != nil {
		c.backlog.accessed(twin, hits)
		if twin.inWindow() {
			c.window.remove(twin)
			c.window.push(twin)
		}
	}
}

// evictOriginal evicts the original of e, if e is an evicted twin: see NewTwinView. It spares filling, the entry that
// is being filled, which may be nil. The caller holds mu.
func (c *Cache) evictOriginal(e, filling *header) {
	if original := c.originalOf(e); original != nil && original != filling {
		c.drop(original, removedCapacity)
	}
}
