package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// notCached reports whether a read with NoLoad, or one that lacks a loader, has missed.
func (h *history) notCached(r *read) bool {
	onlyLooks := r.noLoad || r.reader() == cacheReader && h.lacksLoader(r.step)
	return onlyLooks && errors.Is(r.err, nearcache.ErrNotCached) && !errors.Is(r.err, nearcache.ErrNotFound)
}

// checkOnlyLooks expects that a read with NoLoad starts no load, refresh or computation, and waits for none.
func checkOnlyLooks(h *history, c *call) string {
	looks := func(other *call) bool { return other.noLoad }
	switch {
	case !c.noLoad:
		return ""
	case slices.ContainsFunc(h.loads, func(l *load) bool { return l.caller == c }):
		return "it has started a load"
	case slices.ContainsFunc(h.loads, func(l *load) bool { return h.onlyExplains(c, l, looks) }):
		return "it has started a detached refresh"
	case slices.ContainsFunc(h.computations, func(m *computation) bool { return m.caller == c }):
		return "it has started a computation"
	case c.ended.before(h.end) && c.took() > h.margin()+h.turnsOf(c) && h.calm(c.began.at, c.ended.at):
		return fmt.Sprintf("it took %v", c.took())
	}
	return ""
}

// turnsOf returns how long a handler's read may wait for its fences on a busy topic. In virtual time it begins in the
// instant of its message, so a tagged read fences for the tags, and again for the item.
func (h *history) turnsOf(c *call) time.Duration {
	const turn = 15 * ms
	switch {
	case c.bound != inHandler:
		return 0
	case h.tagged:
		return 2 * turn
	}
	return turn
}

// onlyExplains reports whether a load carries no caller, and only a call or one like it can have started that load.
func (h *history) onlyExplains(c *call, l *load, isAlike func(*call) bool) bool {
	follows := l.node == c.node && c.began.before(l.began) && l.began.at < c.ended.at+refreshDelay
	if l.caller != nil || !follows || h.config.RefreshInvalidated > 0 || h.config.Shadow.SampleRate > 0 {
		return false
	}
	from := c.began.at - refreshDelay
	competes := func(other *call) bool {
		return other.node == c.node && !isAlike(other) && other.overlaps(from, l.began.at)
	}
	delays := func(other *load) bool { return other != l && other.overlaps(from, c.began.at) }
	return h.calm(from, l.began.at) && !slices.ContainsFunc(h.calls, competes) && !slices.ContainsFunc(h.loads, delays)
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
