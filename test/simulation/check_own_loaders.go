package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache"
)

// These checks cover the loaders that calls pass, and Config.LoadPerCall.

// checkOwnKeys expects that the loader of a call gets no other keys, also in a refresh, for Shadow or in a hedged load.
func checkOwnKeys(h *history) string {
	for n, l := range h.loads {
		for i := range l.rows {
			if l.owner != nil && !slices.ContainsFunc(l.owner.reads, func(r *read) bool { return r.item == i }) {
				return fmt.Sprintf("load %d has passed %v to the loader of %v", n+1, i, l.owner)
			}
		}
	}
	return ""
}

// checkOwnLoader expects that a load with the context values of a read calls the loader that this read has passed.
// If the read has passed none, the load must call that of the cache.
func checkOwnLoader(h *history) string {
	passes := func(c *call) bool { return len(c.reads) > 0 && h.passesLoader(c.step) }
	for n, l := range h.loads {
		var expected *call
		if l.caller != nil && passes(l.caller) {
			expected = l.caller
		}
		if l.caller != nil && l.owner != expected {
			return fmt.Sprintf("load %d for %v has called another loader", n+1, l.caller)
		}
		hasStarted := func(c *call) bool { return passes(c) && h.onlyExplains(c, l, passes) }
		if l.caller == nil && l.owner == nil && slices.ContainsFunc(h.calls, hasStarted) {
			return fmt.Sprintf("load %d is a detached refresh that has ignored its reader's loader", n+1)
		}
	}
	return ""
}

// checkNotCached accepts ErrNotCached only from a read that may not load. No fault excuses it.
func checkNotCached(h *history, r *read) string {
	if errors.Is(r.err, nearcache.ErrNotCached) && !h.notCached(r) {
		return "it has a loader, or its error also matches ErrNotFound"
	}
	return ""
}

// checkJoinsLoad expects no ErrNotCached for an item whose shared load was running, and has succeeded.
func checkJoinsLoad(h *history, r *read) string {
	loads := h.items[r.item].loads
	plain := r.ordinary() && !h.onTransaction(r.call)
	if len(loads) == 0 || !h.notCached(r) || !plain || h.degraded() || h.touched(r.item) {
		return ""
	}
	l := loads[0] // a later load may lack a lease
	running := l.began.at+h.margin() < r.began.at && r.began.at+h.margin() < l.ended.at
	visible := h.redis && !h.unmarked(l.node) || h.isRecentEnough(l, r) && !h.overlapsStart(l, r.item)
	stored := h.isForeground(l) && l.rows[r.item].exists && h.storable(l, r.item) && !h.mayBeExtra(l, r.item)
	until := max(r.ended.at, l.ended.at)
	undisturbed := h.calm(l.wanted(), until) && h.writesWithin(r.item, l.wanted()-h.leaseTTL(), until) == 0
	if running && visible && stored && undisturbed {
		return fmt.Sprintf("node %d loaded it %v", l.node, l.span)
	}
	return ""
}

// isRecentEnough reports whether a load of a read's node is certainly within the staleness bound of that read.
// Without a lease, nothing proves that an older load is still current.
func (h *history) isRecentEnough(l *load, r *read) bool {
	return l.node == r.node && !h.fencedSince(l, r) && r.began.at+h.margin() < l.wanted()+h.options.MaxStaleness
}

// overlapsStart reports whether a read without a loader got its miss while a load of its node began. Without a lease,
// that reply keeps later reads from joining the load.
func (h *history) overlapsStart(l *load, i item) bool {
	return slices.ContainsFunc(h.items[i].reads, func(other *read) bool {
		return other.node == l.node && h.notCached(other) && other.began.at < l.began.at && l.began.at <= other.ended.at
	})
}

// fencedSince reports whether the node of a read has made a fence since a load was asked for.
func (h *history) fencedSince(l *load, r *read) bool {
	return slices.ContainsFunc(h.calls, func(c *call) bool {
		return c.node == r.node && (c.do == fence || c.do == request) && c.overlaps(l.wanted(), r.ended.at)
	})
}

func checkWarmSkips(_ *history, c *call) string {
	if c.do == warm && errors.Is(c.err, nearcache.ErrNotCached) {
		return fmt.Sprintf("it returned %.200q", c.err)
	}
	return ""
}

func checkUpdateRefused(h *history, c *call) string {
	switch {
	case c.do != update || !h.config.LoadPerCall, errors.Is(c.err, errors.ErrUnsupported):
	case errors.Is(c.err, nearcache.ErrClosed) && h.affected(c.node, c.began.at, c.ended.at, reopenCache):
	default:
		return fmt.Sprintf("it returned %.200v", c.err)
	}
	return ""
}
