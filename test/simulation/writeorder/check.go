package writeorder

import (
	"fmt"
	"maps"
	"slices"
)

// Undone describes each item whose acknowledged write an earlier write has undone, with the item's trace.
func (h *History) Undone() (findings []string) {
	for _, item := range slices.Sorted(maps.Keys(h.items)) {
		t := h.items[item]
		if i := slices.IndexFunc(t.looks, func(l look) bool { return !t.allows(l, h.loader) }); i >= 0 {
			const format = "at %v, the item %s has %v, which only an overtaken write explains:\n%s"
			findings = append(findings, fmt.Sprintf(format, t.looks[i].at, item, t.looks[i].state, t.trace()))
		}
	}
	return findings
}

// allows reports whether the writes of an item explain a look.
//
// A loader can restore the item, so the item may then be gone or expire early. With Load, a late value may also arrive,
// and stay until the node's pending work is done.
func (t *timeline) allows(l look, loader Loader) bool {
	if loader == Load && !l.settled {
		return true
	}
	mayLose := loader != NoLoader
	changesValue := func(w *write) bool { return w.do != touch }
	changesTTL := func(*write) bool { return true }
	storesValue := func(w *write) bool { return w.do.stores() && w.value == l.value }
	switch {
	case l.value == "":
		deletes := func(w *write) bool { return changesValue(w) && !w.do.stores() }
		return mayLose || !t.isOvertaken(&write{}, l, changesValue) || t.mayBeLast(l, deletes, changesValue)
	case l.touched:
		touches := func(w *write) bool { return w.do == touch }
		return t.mayBeLast(l, storesValue, changesValue) && (mayLose || t.mayBeLast(l, touches, changesTTL))
	}
	return t.mayBeLast(l, storesValue, changesTTL)
}

// mayBeLast reports whether one of the candidates has begun before a look, and no rival has overtaken it.
func (t *timeline) mayBeLast(l look, isCandidate, isRival func(*write) bool) bool {
	return slices.ContainsFunc(t.writes, func(w *write) bool {
		return isCandidate(w) && w.began.before(l.moment) && !t.isOvertaken(w, l, isRival)
	})
}

// isOvertaken reports whether a rival has begun after a write had returned, and was acknowledged before a look. So
// overlapping calls have no order, and neither have two calls that fail. The zero write is the empty cache.
func (t *timeline) isOvertaken(w *write, l look, isRival func(*write) bool) bool {
	return slices.ContainsFunc(t.writes, func(later *write) bool {
		return isRival(later) && later.err == nil && w.ended.before(later.began) && later.ended.before(l.moment)
	})
}
