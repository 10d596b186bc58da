package localcache

// twinView is set in the id of a view from [NewTwinView].
const twinView = 1 << 31

// NewTwinView is [NewView] for entries that back up those of another view. Fill them under the [Key.Twin] of that view's keys.
// Such an entry is seldom read, so the hits of the original count for it too. If it is evicted for lack of room, so is the original,
// which is then filled again together with it.
func NewTwinView[V any](c *Cache, name string) *View[V] {
	v := NewView[V](c, name)
	v.id |= twinView
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasTwins = true
	return v
}

// originalOf returns the entry that a twin backs up, or nil.
func (c *Cache) originalOf(e *header) *header {
	if e.view&twinView == 0 {
		return nil
	}
	return c.index.find(e.key().Twin())
}

// reportHits passes the hits of an entry to the store, for its twin too. The caller holds mu.
func (c *Cache) reportHits(e *header, hits int) {
	c.backlog.accessed(e, hits)
	if hits == 0 || !c.hasTwins || e.view&twinView != 0 {
		return
	}
	if twin := c.index.find(e.key().Twin()); twin != nil {
		if c.backlog.accessed(twin, hits); twin.inWindow() {
			c.window.remove(twin)
			c.window.push(twin)
		}
	}
}

// evictOriginal follows the eviction of e. It spares the entry that is being filled, which may be nil. The caller holds mu.
func (c *Cache) evictOriginal(e, filling *header) {
	if original := c.originalOf(e); original != nil && original != filling {
		c.drop(original, removedCapacity)
	}
}
