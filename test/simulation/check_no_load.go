package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache"
)

// notCached reports whether a read with NoLoad, or one that lacks a loader, has missed.
func (h *history) notCached(r *read) bool {
	onlyLooks := r.noLoad || r.reader() == cacheReader && h.lacksLoader(r.step)
	return onlyLooks && errors.Is(r.err, nearcache.ErrNotCached) && !errors.Is(r.err, nearcache.ErrNotFound)
}

// checkOnlyLooks expects that a read with NoLoad starts no load, refresh or computation, and waits for none.
func checkOnlyLooks(h *history, c *call) string {
	switch {
	case !c.noLoad:
		return ""
	case slices.ContainsFunc(h.loads, func(l *load) bool { return l.caller == c }):
		return "it has started a load"
	case slices.ContainsFunc(h.computations, func(m *computation) bool { return m.caller == c }):
		return "it has started a computation"
	case c.ended.before(h.end) && c.took() > h.margin() && h.calm(c.began.at, c.ended.at):
		return fmt.Sprintf("it took %v", c.took())
	}
	return ""
}

// checkLookFinds expects no ErrNotCached for an item that a load has stored a moment ago.
func checkLookFinds(h *history, r *read) string {
	if !h.notCached(r) || !h.redis || h.degraded() || r.bypassed&nearcache.BypassRedis != 0 || h.touched(r.item) {
		return ""
	}
	loads := h.items[r.item].loads
	if len(loads) != 1 { // among several loads, one may have lacked a lease
		return ""
	}
	l := loads[0]
	ttl, _ := h.ttl()
	stored := l.shared() && l.transaction == nil && !h.config.RequestScoped && l.rows[r.item].exists && h.storable(l, r.item)
	lasts := l.ended.at+h.margin() < r.began.at && r.ended.at+h.margin() < l.began.at+ttl
	undisturbed := h.calm(l.wanted(), r.ended.at) && h.writesWithin(r.item, l.wanted()-h.leaseTTL(), r.ended.at) == 0
	if stored && lasts && undisturbed && !h.mayBeExtra(l, r.item) {
		return fmt.Sprintf("Redis holds the result of the load %v", l.span)
	}
	return ""
}
