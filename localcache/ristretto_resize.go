package localcache

import "cmp"

const (
	// minPlanned is the smallest number of entries that ristretto's frequency counters are sized for.
	minPlanned = 32

	// rebuildAfterFills is the number of fills per entry after which ristretto is rebuilt with a new hash seed, if the
	// cache is over half full. Cold keys that share frequency counters with hot keys are never evicted, and accumulate.
	// Rebuilding gains two points of hit ratio in a small cache under a long Zipf load.
	rebuildAfterFills = 16
)

// resize moves the entries to a new ristretto cache if the current one is too old or has the wrong size. ristretto
// sizes its frequency counters once, but the number of entries depends on the values. Too many counters age too slowly,
// and too few collide. A move also frees oversized maps.
func (c *Cache) resize() {
	planned, pages := c.replan()
	if pages == nil {
		return
	}
	c.store.close()
	c.store = openStore(planned, c.onStoreExit)
	for _, p := range pages {
		var stored []*header
		open := c.visit(p, func(e *header) {
			if !e.inWindow() {
				stored = append(stored, e)
			}
		})
		if !open {
			return
		}
		for _, e := range stored {
			// Report at least one access, so that the entry outranks a key that ristretto has never seen.
			for range 1 + cmp.Or(c.originalOf(e), e).hits() {
				c.store.report(e.key().storeKey())
			}
		}
		c.store.apply(nil, stored)
	}
}

// replan returns how many entries a new ristretto cache should be sized for, and the index pages whose entries must
// move there. It returns no pages if no rebuild is due.
func (c *Cache) replan() (planned int, pages []*page) {
	c.mu.Lock()
	defer c.mu.Unlock()
	room, _ := c.room()
	tables := storeBytes(c.planned, c.peak) - storeFixedBytes
	planned = int((room + tables) / (c.averageCost() + storeEntryBytes + storeCounterBytes))
	c.halfFull = c.entries > planned/2
	if !c.halfFull { // nothing will be evicted soon, so counters for a full cache would be wasted
		planned = c.entries
	}
	planned = max(planned, minPlanned)
	// A rebuild takes time in proportion to the entries. To amortize it, require about as many fills or deletions since
	// the last rebuild.
	emptied := c.peak > 2*max(c.entries, batchEntries)
	misplanned := 2*planned > 3*c.planned || 3*planned < 2*c.planned
	fillsPerEntry := (c.fills[Filled] - c.plannedAt) / uint64(max(c.entries, 1))
	outdated := c.halfFull && (misplanned && fillsPerEntry >= 1 || fillsPerEntry >= rebuildAfterFills)
	if !emptied && !outdated {
		return 0, nil
	}
	c.planned = planned
	c.plannedAt = c.fills[Filled]
	c.peak = c.entries - c.window.entries
	c.window.plan(planned)
	c.backlog.deleted, c.backlog.deletedBytes = nil, 0
	return planned, c.index.snapshot()
}
