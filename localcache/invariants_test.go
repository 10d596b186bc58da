package localcache

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
)

// checkBooks checks the cache's invariants. No other goroutine may use the cache meanwhile.
func checkBooks(t testing.TB, c *Cache) {
	t.Helper()
	c.Wait()
	if wrong := auditBooks(c); wrong != "" {
		t.Error(wrong)
	}
}

// auditBooks describes the first broken invariant, or returns "".
func auditBooks(c *Cache) string {
	stats := c.Stats()
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(auditIndex(&c.index), auditWindow(&c.window), auditHolders(c, stats), auditDepartures(stats))
}

// auditIndex checks that a lookup of each entry's key finds that entry.
func auditIndex(ix *index) string {
	for _, p := range ix.pages {
		for e := range p.all {
			if !ix.has(e) {
				return fmt.Sprintf("%v is in the index, but a lookup misses it", e.key())
			}
		}
	}
	return ""
}

// auditWindow checks the links and the sums of the LRU window.
func auditWindow(w *window) string {
	entries, bytes := 0, int64(0)
	for e := w.oldest(); e != &w.end; e = e.newer {
		if e.newer.older != e || e.older.newer != e {
			return fmt.Sprintf("the neighbors of %v do not link back to it", e.key())
		}
		entries++
		bytes += e.cost()
	}
	if entries != w.entries || bytes != w.bytes {
		return fmt.Sprintf("the window lists %d entries of %d bytes, but counts %d of %d", entries, bytes, w.entries, w.bytes)
	}
	return ""
}

// auditHolders compares the index with the window, with ristretto and with the statistics.
func auditHolders(c *Cache, stats Stats) string {
	held := map[*header]bool{}
	for e := c.window.oldest(); e != &c.window.end; e = e.newer {
		held[e] = true
	}
	storedBytes := int64(0)
	if !c.closed() {
		c.store.cache.IterValues(func(e *header) bool {
			held[e] = true
			return false
		})
		storedBytes = c.store.cache.MaxCost() - c.store.cache.RemainingCost()
	}
	var items, bytes int64
	for _, p := range c.index.pages {
		for e := range p.all {
			if !held[e] {
				return fmt.Sprintf("%v is in the index, but neither in the window nor in ristretto", e.key())
			}
			items++
			bytes += e.cost()
		}
	}
	if stats.Items != items || int64(len(held)) != items {
		return fmt.Sprintf("%d items on the books, %d in the index, %d held", stats.Items, items, len(held))
	}
	if stats.Bytes-c.fixed() != bytes || c.window.bytes+storedBytes != bytes || c.backlog.deletedBytes != 0 {
		return fmt.Sprintf("%d bytes on the books, %d in the index, %d in the window, %d in ristretto, %d deleted",
			stats.Bytes-c.fixed(), bytes, c.window.bytes, storedBytes, c.backlog.deletedBytes)
	}
	return ""
}

// auditDepartures checks that each accepted fill is still an item, or has left for one reason.
func auditDepartures(stats Stats) string {
	e, i := stats.Evictions, stats.Invalidations
	removed := e.Capacity + e.Expired + e.Rejected + e.Flushed + e.Replaced +
		i.Tracking.Evicted + i.Broadcast.Evicted + i.Local.Evicted
	if stats.Fills.Accepted != uint64(stats.Items)+removed {
		return fmt.Sprintf("%d fills, but %d items and %d departures: %+v",
			stats.Fills.Accepted, stats.Items, removed, stats)
	}
	return ""
}

func TestAuditFindsPlantedFaults(t *testing.T) {
	for name, fault := range map[string]struct {
		plant   func(*Cache, *header)
		finding string
	}{
		"a wrong tag": {func(c *Cache, e *header) {
			b, slot := c.index.locate(e)
			b.set(slot, e, e.key().tag()^0x80)
		}, "a lookup misses it"},
		"a broken link":           {func(_ *Cache, e *header) { e.older = e }, "do not link back"},
		"a wrong sum":             {func(c *Cache, _ *header) { c.window.entries++ }, "the window lists"},
		"only in the index":       {func(c *Cache, e *header) { c.window.remove(e) }, "neither in the window"},
		"only in the window":      {func(c *Cache, e *header) { c.index.remove(e) }, "items on the books"},
		"bytes that stay charged": {func(c *Cache, e *header) { c.bytes += e.cost() }, "bytes on the books"},
		"a removal counted twice": {func(c *Cache, _ *header) { c.removed[removedExpired]++ }, "departures"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) { // so that no sweep meets the fault
				c, err := New(Options{})
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				s, v := c.NewShard(), NewView[string](c, "v")
				s.Renew(Now())
				k := v.Key("k")
				mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
				checkBooks(t, c)

				c.mu.Lock()
				fault.plant(c, c.index.find(k))
				c.mu.Unlock()
				if wrong := auditBooks(c); !strings.Contains(wrong, fault.finding) {
					t.Errorf("the audit says %q, want %q", wrong, fault.finding)
				}
			})
		})
	}
}
