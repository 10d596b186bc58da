package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// origins returns the writes that can explain the answer of a read.
func (h *history) origins(r *read) (origins []*write) {
	for _, w := range h.items[r.item].writes {
		explains := !w.deletes && w.version == r.value.Version && r.value.Key == r.item.key
		switch {
		case r.garbled:
			explains = w.do == garble
		case !r.found:
			explains = w.deletes || !h.sourced() && h.mayBeGone(w, r.ended.at)
		}
		if explains && w.changed.before(r.ended) {
			origins = append(origins, w)
		}
	}
	return origins
}

// mayBeGone reports whether Redis, as the source, may have lost a value by some time without a deletion.
func (h *history) mayBeGone(w *write, at time.Duration) bool {
	ttl, _ := h.ttl()
	if w.ttl != 0 || h.touched(w.item) {
		ttl = min(ttl, shortTTL)
	}
	rounding := ms // Redis's clock counts whole milliseconds
	if h.config.Entry != nil {
		ttl = min(ttl, h.jittered(h.config.TTL))
		rounding += ms // so does the TTL that the node computes from Until
	}
	// Store deletes the key if it fails, if another write comes between, or if Redis is full or loses the marker.
	dropped := h.writeThrough &&
		(w.acked == never || h.writesWithin(w.item, w.began.at, w.ended.at) > 1 || h.affected(everyNode, w.began.at, w.ended.at, fillRedis) ||
			h.lostWithin(w.began.at, w.ended.at) || h.restoresMarker(w, at))
	return dropped || at >= w.began.at+ttl-rounding
}

// goneBy returns when Redis has certainly expired the value of a write, unless it was touched.
func (h *history) goneBy(w *write) time.Duration {
	ttl := h.lifetimeOfWrite(w.call).longest
	if w.do == writeDirectly || w.do == garble {
		ttl = h.config.TTL
	}
	return w.acked.at + ttl + h.config.StaleWhileRevalidate
}

// mayExpire reports whether a written value of an item may expire in Redis near a period.
func (h *history) mayExpire(i item, from, to time.Duration) bool {
	return slices.ContainsFunc(h.items[i].writes[1:], func(w *write) bool {
		return !w.deletes && h.mayBeGone(w, to+h.margin()) && h.goneBy(w) > from-h.margin()
	})
}

// missed returns a write that the read had to see, and that had overwritten every origin of its answer. It returns nil if the answer is recent enough.
func (h *history) missed(r *read, mustSee func(*write) bool) (missed *write) {
	if r.err != nil || h.lagged(r) {
		return nil
	}
	writes := h.items[r.item].writes
	for _, origin := range h.origins(r) {
		i := slices.IndexFunc(writes, func(w *write) bool {
			if w.changed == never || !origin.settled.before(w.changed) && !h.keepsOrder(origin, w, r) {
				return false
			}
			w = h.afterLosses(r, w)
			return w != nil && mustSee(w) && !h.mayBeUndone(r, w)
		})
		if i < 0 {
			return nil
		}
		missed = writes[i]
	}
	return missed
}

// keepsOrder reports whether a read may rely on the order of two writes of one node, although the first has failed.
// With a source, the commits have the order.
//
// A freeze of ConnWriteTimeout may make the node close a connection, which still delivers afterwards. No client can
// order that.
func (h *history) keepsOrder(first, second *write, r *read) bool {
	byAnotherProgram := slices.Contains([]action{writeDirectly, garble, flushRedis}, second.do)
	follows := second.node == first.node && first.ended.before(second.began) && second.acked.before(r.began)
	if h.sourced() || byAnotherProgram || !follows {
		return false
	}
	connWriteTimeout := 2 * h.options.RemoteTimeout
	return !slices.ContainsFunc(h.events, func(e *event) bool {
		mayClose := (e.do == freeze || e.do == freezeData) && e.node == first.node && e.took() >= connWriteTimeout
		return mayClose && e.overlaps(second.began.at, second.acked.at)
	})
}

func overwrittenBy(w *write) string {
	if w == nil {
		return ""
	}
	return fmt.Sprintf("it misses version %d, written by %v", w.version, w.call)
}

// mayBeStale reports whether a policy may have served the read past its bound. Only GetItem tells for sure.
func (h *history) mayBeStale(r *read) bool {
	if r.strict() && (!h.tagged || r.bound == fresh || r.bound == bounded) { // BypassL1 does not apply to the tags
		return false
	}
	if r.told {
		return r.stale
	}
	outage := h.staleLimit(r) > 0 && h.affected(r.node, r.began.at, r.ended.at, with(networkFaults, untrack)...)
	return outage || r.cache == mirrored && h.mirrorStaleLimit > 0 && r.cannotWait() || h.config.FailSafe.MaxAge > 0 && r.found
}

// staleLimit returns how stale an answer may be during an outage, or 0. A derived value has the policies of its client and of its mirror.
func (h *history) staleLimit(r *read) (limit time.Duration) {
	if r.reader() != mirrorReader {
		limit = h.options.StaleLimit
	}
	if r.cache == mirrored {
		limit = max(limit, h.mirrorStaleLimit)
	}
	return limit
}

func checkOrigin(h *history, r *read) string {
	if r.err == nil && len(h.origins(r)) == 0 {
		return "no write explains that"
	}
	return ""
}

// boundOf returns how stale the answer of a read may be. It reports false if FailSafe may have answered.
func (h *history) boundOf(r *read) (limit time.Duration, ok bool) {
	switch {
	case r.bound == bounded:
		return readBound, true
	case !h.mayBeStale(r):
		return h.options.MaxStaleness, true
	}
	return max(h.options.MaxStaleness, h.staleLimit(r)), h.config.FailSafe.MaxAge == 0
}

func checkStaleness(h *history, r *read) string {
	limit, ok := h.boundOf(r)
	if !ok {
		return ""
	}
	if !h.redis && !h.confirms() && h.affected(everyNode, r.began.at, r.ended.at, cutBus) && !r.strict() {
		return "" // neither the message nor its gap may have come yet
	}
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.accepted().at < r.began.at-limit }))
}

// checkFresh also covers BypassL1, except that a Tagged still takes its generations from L1.
func checkFresh(h *history, r *read) string {
	if r.bound != fresh && (r.skips&nearcache.BypassL1 == 0 || h.tagged) {
		return ""
	}
	// On a bus without a bound, the loader's own read is a plain one. The message of a write arrives within the same instant.
	plainInput := h.nested && r.cache == 1 && !h.redis && !h.confirms()
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.accepted().before(r.began) && (!plainInput || w.acked.at < r.began.at) }))
}

// checkFence covers every read after a successful fence of its node.
func checkFence(h *history, r *read) string {
	if len(h.items[r.item].writes) == 1 || h.mayBeStale(r) || h.mayBeKept(r) {
		return ""
	}
	for _, c := range slices.Backward(h.calls) {
		if c.do == fence && c.node == r.node && c.err == nil && c.ended.before(r.began) {
			return overwrittenBy(h.missed(r, func(w *write) bool { return w.acked.before(c.began) }))
		}
	}
	return ""
}

// mayBeKept reports whether ServeStale may have answered a plain read with an entry from before a disconnect.
// Such an entry may precede a fence, and GetItem does not call it stale while it is within the staleness bound.
func (h *history) mayBeKept(r *read) bool { return h.mayBeKeptFor(r, h.options.MaxStaleness) }

// mayBeKeptFor is mayBeKept for a disconnect that precedes the read by at most limit.
func (h *history) mayBeKeptFor(r *read, limit time.Duration) bool {
	applies := h.options.OnDisconnect == nearcache.ServeStale && !r.strict()
	return applies && slices.ContainsFunc(h.events, func(e *event) bool {
		timesOut := (e.do == freeze || e.do == freezeLink) && e.ended.at-e.began.at > h.options.RemoteTimeout
		disconnects := e.do == cutBus || e.node == r.node && (e.do == cut || e.do == cutLink || timesOut)
		return disconnects && e.began.before(r.ended) && e.began.at >= r.began.at-limit
	})
}

// checkSession covers the writes whose response the user had before the request. The staleness bound replaces a slow
// fence, and says nothing about its last tick.
func checkSession(h *history, r *read) string {
	if r.bound != inSession || h.mayBeStale(r) || r.unfenced && h.mayIgnoreOrder(r) {
		return ""
	}
	return overwrittenBy(h.missed(r, func(w *write) bool {
		return w.acked != never && w.binding != never && w.responded.before(r.requested) && w.acked.at != r.began.at-h.options.MaxStaleness
	}))
}

// checkHandler covers the writes from before the message whose handler reads.
func checkHandler(h *history, r *read) string {
	if r.bound != inHandler || h.mayBeStale(r) || h.mayIgnoreOrder(r) {
		return ""
	}
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.accepted().before(r.requested) }))
}

// mayIgnoreOrder reports whether a read is exempt from the order of a message or a failed fence. A node without a
// staleness bound cannot confirm its L1, and ServeStale keeps entries from before a disconnect.
func (h *history) mayIgnoreOrder(r *read) bool { return !h.confirms() || h.mayBeKept(r) }

func checkOwnWrites(h *history, r *read) string {
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.node == r.node && w.binding.before(r.began) }))
}

// checkMonotonic covers reads without options on one node. They also follow reads with Fresh or MaxStaleness.
//
// While Redis is away or full, a loader may show a commit whose invalidation is still to come. So after such a fault,
// an earlier read counts only if its write was acknowledged before it began. Other disturbances end the check of a
// cache with a source, unless they only delay pushes.
func checkMonotonic(h *history, r *read) string {
	counts := func(r *read) bool { return r.lacksOptions() && r.err == nil && !h.mayBeStale(r) }
	follows := func(events []action) bool { return h.sourced() && h.affected(everyNode, 0, r.ended.at, events...) }
	outages := []action{cut, fillRedis, refusal}
	covered := with(outages, delayPushes, lagBus, freezeLink)
	harmful := lists.Filter(disturbances, func(do action) bool { return !slices.Contains(covered, do) })
	if !counts(r) || len(h.items[r.item].writes) == 1 || follows(harmful) || h.sourced() && h.mayBeKept(r) {
		return ""
	}
	afterOutage := follows(outages)
	return h.goesBack(r, h.items[r.item].reads, func(earlier *read) bool {
		unacknowledged := func(w *write) bool { return !w.acked.before(earlier.began) }
		if afterOutage && slices.ContainsFunc(h.origins(earlier), unacknowledged) {
			return false
		}
		if slices.ContainsFunc(h.origins(earlier), func(w *write) bool { return h.builtBeforeAnnouncement(r, w) }) {
			return false
		}
		outdates := !h.redis && earlier.bound == fresh && earlier.stores() && earlier.err == nil // its answer evicts the entry in L1
		hasOwnBound := earlier.strict() && earlier.bypassed == 0 && earlier.within == nil && earlier.err == nil
		return counts(earlier) || outdates || hasOwnBound || earlier.reader() == mirrorReader && earlier.strict() && earlier.err == nil
	})
}

// builtBeforeAnnouncement reports whether another node may have built the answer of a read from an input that w had
// already changed. Under RequireBus, a loader's read need not see a write until that is announced. Redis then holds
// the old result until the result's own invalidation, and the order of reads is only that of Redis's writes.
func (h *history) builtBeforeAnnouncement(r *read, w *write) bool {
	if !h.requiresBus() || !h.redis || !h.nested || r.item.cache != 1 {
		return false
	}
	i := slices.IndexFunc(w.writes, func(input *write) bool { return input.item == item{0, r.item.key} })
	if i < 0 {
		return false // w is the initial state
	}
	input := w.writes[i]
	return slices.ContainsFunc(h.items[r.item].loads, func(l *load) bool {
		answers := l == h.loadOf(r) || !r.found && !l.rows[r.item].exists && l.ended.before(r.ended)
		overlapsInput := l.began.before(input.delivered) && input.changed.before(l.ended)
		keepsLease := l.ended.before(w.acked)
		return l.node != r.node && answers && overlapsInput && keepsLease
	})
}

// goesBack compares a read with the earlier ones on its node that count.
func (h *history) goesBack(r *read, reads []*read, counts func(*read) bool) string {
	var seen []*write
	for _, earlier := range reads {
		if earlier.node != r.node || !earlier.ended.before(r.began) || !counts(earlier) {
			continue
		}
		// A loader may show a late commit, while Redis holds an older row until the deletion is repeated.
		awaitsRepeat := func(w *write) bool { return w.commitsAfter > 0 && !w.acked.before(r.began) }
		if origins := h.origins(earlier); len(origins) == 1 && !awaitsRepeat(origins[0]) {
			seen = append(seen, origins[0])
		}
	}
	if w := h.missed(r, func(w *write) bool { return slices.Contains(seen, w) }); w != nil {
		return fmt.Sprintf("an earlier read on this node had returned version %d", w.version)
	}
	return ""
}

// checkFill looks for a value that was cached although an invalidation overtook its load. On a healthy network no later
// read may return it, not even within its bound. After faults the audit judges: by then every invalidation has been
// delivered, also those that were pending.
func checkFill(h *history, r *read) string {
	if r.audit {
		return overwrittenBy(h.missed(r, func(w *write) bool { return w.delivered.before(r.began) }))
	}
	l := h.loadOf(r)
	if l == nil || r.began.at < l.ended.at+h.margin() || h.mayBeStale(r) || h.degraded() ||
		h.affected(everyNode, l.wanted(), r.ended.at, with(redisFaults, untrack)...) {
		return ""
	}
	return overwrittenBy(h.missed(r, func(w *write) bool { return w.acked.before(l.ended) }))
}

// checkDeleted covers what FailSafe serves. A node that can reach Redis, or its bus if it has no Redis, returns no value that another node has deleted.
// If it has missed the deletion, it needs the time to ask Redis: half of the read's deadline or of FailSafe.SoftTimeout.
func checkDeleted(h *history, r *read) string {
	limit := max(h.options.MaxStaleness, h.staleLimit(r))
	deaf := func(s span) bool {
		return h.degraded() || h.affected(r.node, s.began.at, s.ended.at, with(networkFaults, untrack)...)
	}
	cannotAsk := h.affected(r.node, r.began.at, r.ended.at, with(dataStalls, cut, cutBus)...) ||
		r.bypassed&nearcache.BypassRedis != 0 && deaf(r.span)
	if !r.found || cannotAsk && !h.redis {
		return ""
	}
	if !h.redis && h.affected(r.node, r.began.at, r.ended.at, networkFaults...) {
		return "" // only the late message or its gap tells of the deletion
	}
	isShort := func(d time.Duration) bool { return d > 0 && d/2 < h.margin() }
	hurried := h.redis && (isShort(r.deadline) || r.inner && isShort(r.limit) || isShort(h.config.FailSafe.SoftTimeout))
	return overwrittenBy(h.missed(r, func(w *write) bool {
		delivery := w.span
		if cannotAsk {
			delivery.ended.at += h.margin() // the fault may have overtaken the push
		}
		unnoticed := (hurried || cannotAsk) && deaf(delivery)
		return (w.do == remove || w.do == forget) && w.acked.at < r.began.at-limit && !unnoticed &&
			!h.affected(everyNode, w.began.at, w.ended.at, fillRedis, reopenCache)
	}))
}

// checkExpiry needs no push to arrive in time, because L1 and mirrors expire values themselves. A stalled reply makes them do so late.
func checkExpiry(h *history, r *read) string {
	if !r.found || r.garbled {
		return ""
	}
	var stored, end time.Duration
	if l, origins := h.loadOf(r), h.origins(r); l != nil {
		_, ttl := h.ttl()
		stored, end = l.began.at, l.ended.at+ttl+h.config.StaleWhileRevalidate
	} else if len(origins) == 1 {
		stored, end = origins[0].began.at, h.goneBy(origins[0])
	} else {
		return ""
	}
	end = h.afterTouches(r, stored, end)
	// While a mirror reads a key again, after a gap or a lease, it keeps the previous state within the staleness bound.
	rereads := r.cache == mirrored && (h.affected(r.node, end, r.ended.at, freezeLink, cut, cutLink, untrack) || h.mayBeLeased(r.item, r))
	late := h.degraded() || h.affected(r.node, stored, r.ended.at, delayPushes, lagBus, freezeLink)
	nextTTL := h.mayHaveNextTTL(r, stored, end)
	if rereads || late && nextTTL {
		end += h.options.MaxStaleness
	}
	if h.mayBeStale(r) {
		if end += h.staleLimit(r) + h.config.FailSafe.MaxAge; nextTTL && h.config.FailSafe.MaxAge > 0 {
			end += h.config.LocalTTL // no push corrects the TTL of a last good value
		}
	}
	if r.began.at > end+h.margin() && !h.affected(everyNode, stored, r.ended.at, dataStalls...) {
		return fmt.Sprintf("the value expired at %v", end)
	}
	return ""
}

// afterTouches returns when a value expires that was stored for a period. A Touch that shortens the TTL is a write, which a read sees within its bound.
func (h *history) afterTouches(r *read, stored, end time.Duration) time.Duration {
	touches := h.touches(r.item)
	for _, c := range touches {
		touchedEnd := c.ended.at + cmp.Or(c.ttl, h.config.TTL) + h.config.StaleWhileRevalidate
		switch {
		case c.err != nil: // it may have gone on without its caller
			end = max(end, touchedEnd+h.options.RemoteTimeout)
		case h.mayLose(c): // the former TTL may have come back
			end = max(end, touchedEnd)
		case c.ttl > 0 && len(touches) == 1 && c.cache == r.cache && c.began.at > stored+h.leaseTTL() && !h.mayBeStale(r):
			end = max(touchedEnd, c.ended.at+h.options.MaxStaleness)
		default:
			end = max(end, touchedEnd)
		}
	}
	return end
}

// mayHaveNextTTL reports whether a value that Redis held for a period may have another TTL on a node. A fetch reads the TTL after the value, so it
// gets the TTL of a write or a lease in between. That lasts until the push arrives.
func (h *history) mayHaveNextTTL(r *read, from, to time.Duration) bool {
	t, to := h.items[r.item], to+h.margin()
	return slices.ContainsFunc(t.writes[1:], func(w *write) bool { return w.version != r.value.Version && w.overlaps(from, to) }) ||
		slices.ContainsFunc(t.loads, func(l *load) bool { return l != h.loadOf(r) && l.overlaps(from, to) })
}

// checkCommitted expects that the source has every change of a call with Store or Remove that has returned nil or
// ErrPending. The caller repeats neither.
func checkCommitted(h *history, c *call) string {
	accepted := c.err == nil || errors.Is(c.err, nearcache.ErrPending)
	if view := h.of(c.cache); !accepted || !view.sourced() || !view.storesThrough(c.do) {
		return ""
	}
	for _, w := range c.writes {
		if c.ended.before(w.changed) {
			return fmt.Sprintf("it returned %.200v, and the source lacks its change of %v", c.err, w.item)
		}
	}
	return ""
}
