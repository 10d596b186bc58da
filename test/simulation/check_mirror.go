package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
)

// mirrorFaults may keep a mirror from confirming its bound.
var mirrorFaults = with(networkFaults, untrack)

// mayBeLeased reports whether Config.Store or Config.Remove may have held a lease on an item during a read.
func (h *history) mayBeLeased(i item, r *read) bool {
	return h.writeThrough && slices.ContainsFunc(h.items[i].writes[1:], func(w *write) bool {
		from := r.began.at - h.margin()
		if w.acked == never || h.affected(everyNode, w.began.at, r.ended.at, mirrorFaults...) { // the lease, or the mirror's copy of it, may stay
			from -= h.leaseTTL() + max(h.options.MaxStaleness, h.mirrorStaleLimit)
		}
		return w.overlaps(from, r.ended.at)
	})
}

// anyLeased is mayBeLeased for any item of the call.
func (h *history) anyLeased(r *read) bool {
	return slices.ContainsFunc(r.reads, func(other *read) bool { return h.mayBeLeased(other.item, r) })
}

// overfilled reports whether a mirror may be too large during a read. It scans again at a heartbeat, of which there are two per MaxStaleness.
// First it rests for ten times as long as its last scan took, which a stall prolongs by up to RemoteTimeout.
func (h *history) overfilled(r *read) bool {
	from := r.began.at - h.options.MaxStaleness/2
	if rested := from - 10*h.options.RemoteTimeout; h.affected(r.node, rested, r.ended.at, dataStalls...) {
		from = rested
	}
	return h.affected(r.node, from, r.ended.at, overfillMirror)
}

// allows reports whether a read may have another answer than its own.
func (h *history) allows(r *read, a answer) bool {
	a.stale, a.told = r.stale, r.told
	checks := []func(*history, *read) string{checkOrigin, checkStaleness, checkFresh, checkFence, checkOwnWrites, checkExpiry}
	return !slices.ContainsFunc(checks, func(check func(*history, *read) string) bool {
		return check(h, &read{call: r.judged().call, item: r.item, answer: a}) != ""
	})
}

// checkLen compares Len with the answers that Get could have given.
func checkLen(h *history, c *call) string {
	if c.do != count || c.err != nil || !c.ended.before(h.end) {
		return ""
	}
	least, most := 0, 0
	for _, r := range c.reads {
		if !h.allows(r, answer{}) {
			least++
		}
		if h.mayBeLeased(r.item, r) || slices.ContainsFunc(h.items[r.item].writes, func(w *write) bool {
			return h.allows(r, answer{value: value{Key: r.item.key, Version: w.version}, found: true, garbled: w.do == garble})
		}) {
			most++
		}
	}
	if c.count < least || c.count > most {
		return fmt.Sprintf("it counted %d keys, and Redis held %d to %d", c.count, least, most)
	}
	return ""
}

func checkMirrorError(h *history, r *read) string {
	during := func(kinds ...action) bool { return h.affected(r.node, r.began.at, r.ended.at, kinds...) }
	mustNotWait := r.cannotWait() && h.mayWait(r)
	switch {
	case r.err == nil && !r.stale, r.gaveUp():
	case r.stale && h.mirrorStaleLimit > 0 && !r.strict() && (mustNotWait || during(mirrorFaults...)):
	case errors.Is(r.err, mirror.ErrLeased) && h.anyLeased(r):
	case errors.Is(r.err, mirror.ErrTooLarge) && h.overfilled(r):
	case errors.Is(r.err, nearcache.ErrUnavailable) && mustNotWait:
	case errors.Is(r.err, nearcache.ErrClosed) && during(reopenCache):
	case (errors.Is(r.err, nearcache.ErrUnavailable) || errors.Is(r.err, nearcache.ErrNoTracking)) && during(mirrorFaults...):
	default:
		return "no fault explains that"
	}
	return ""
}

// checkUnlisted is checkMirrorError for the oversized key, which is no item.
func checkUnlisted(h *history, c *call) string {
	if c.unlisted == nil || !c.ended.before(h.end) {
		return ""
	}
	r := &read{call: c, item: c.reads[0].item, err: c.unlisted}
	if h.affected(c.node, 0, c.ended.at, overfillMirror) && checkMirrorError(h, r) == "" {
		return ""
	}
	return fmt.Sprintf("no fault explains the error %.200q for the oversized key", c.unlisted)
}

// isGet reports whether a read of a mirror is Get or GetItem.
func (r *read) isGet() bool { return r.do == get || r.do == getItem }

// askedRedis reports whether Redis may have answered a mirror's Get: it has received a read of the key during the call.
func (h *history) askedRedis(r *read) bool {
	key := keysOf([]item{r.item})[0]
	return r.reader() == mirrorReader && r.isGet() && slices.ContainsFunc(h.mirrorFetches, func(f mirrorFetch) bool {
		return f.node == r.node && f.key == key && r.began.before(f.at) && f.at.before(r.ended)
	})
}

// checkMirrorAsks expects that neither a scan nor a fault of the tracking connection fails Get while the data connections work.
func checkMirrorAsks(h *history, r *read) string {
	if !r.isGet() || !errors.Is(r.err, nearcache.ErrUnavailable) || errors.Is(r.err, mirror.ErrLeased) || errors.Is(r.err, nearcache.ErrNoTracking) ||
		r.gaveUp() || r.cannotWait() || h.affected(r.node, r.began.at, r.ended.at, with(dataStalls, cut)...) {
		return ""
	}
	return "Redis would have answered"
}

// mayWait reports whether a read of a mirror may need the network: for a bound of its own, after a fence, or after a write of its node.
func (h *history) mayWait(r *read) bool {
	from, to := r.began.at, r.ended.at
	return r.demanding() || r.inner || !h.calm(from, to) || h.overfilled(r) || h.anyLeased(r) || slices.ContainsFunc(h.calls, func(c *call) bool {
		writes := c.cache == mirrored && slices.Contains(writeActions, c.do)
		pending := writes && c.err != nil && c.overlaps(from-h.leaseTTL(), to)
		return c.node == r.node && (pending || (writes || c.do == fence || c.do == request) && c.overlaps(from-h.margin(), to))
	})
}

func checkMirrorIsLocal(h *history, r *read) string {
	if r.took() > 0 && !h.mayWait(r) {
		return fmt.Sprintf("it waited %v", r.took())
	}
	return ""
}

// checkWatchOrder looks for a change that is older than one that the watcher has had.
func checkWatchOrder(h *history, r *read) string {
	return h.goesBack(r, h.items[r.item].indirect, func(earlier *read) bool { return earlier.do == watch && earlier.err == nil })
}

// checkWatchEnd judges the state of a watcher that has had the time to catch up.
func checkWatchEnd(h *history, r *read) string {
	switch {
	case !r.audit:
		return ""
	case r.err != nil && !h.mayBeLeased(r.item, r):
		return "the key is still an error"
	}
	if text := checkExpiry(h, r); text != "" {
		return text
	}
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.delivered.before(r.began) }))
}
