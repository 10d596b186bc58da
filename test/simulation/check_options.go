package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// waitedFor reports whether a read may have got the result of a load without anybody storing it. A load ends for its readers when its lease is
// released. A flight that waits for a slot may take that result much later.
func (h *history) waitedFor(r *read, l *load) bool {
	waits := func(other *read) bool {
		return other.node == r.node && other.took() > 0 && other.overlaps(r.ended.at, r.ended.at)
	}
	return l.overlaps(r.began.at-h.margin(), r.ended.at) || h.affected(l.node, l.ended.at, r.began.at, with(dataStalls, cut)...) ||
		h.config.MaxConcurrentLoads > 0 && slices.ContainsFunc(h.items[r.item].reads, waits)
}

// checkDiscarded looks for a loaded value that must go to its readers alone.
func checkDiscarded(h *history, r *read) string {
	l := h.loadOf(r)
	if l == nil {
		return ""
	}
	if l.caller != nil && l.caller != r.call && l.caller.skips&storeless != 0 {
		return fmt.Sprintf("that was loaded for %v alone", l.caller)
	}
	switch missed := l.behind[r.item]; {
	case h.waitedFor(r, l):
	case l.staleInput:
		return "its loader had read a stale value"
	case h.forbidsStoring(r.item):
		return "its loader had called LimitTTL with 0"
	case h.redis && !h.fits(r.item) && !h.mayBeStale(r): // FailSafe keeps large values
		return "it is longer than MaxValueBytes"
	case missed != nil && h.knowsOfLag(r, l, missed):
		return fmt.Sprintf("it was loaded within SourceLag of %v", missed.call)
	}
	return ""
}

// knowsOfLag reports whether whatever answered a read knew that a load was within SourceLag of a deletion. Redis knows by the deletion's marker.
// FailSafe, and L1 if the load came first or was hedged, know only by a push or a message.
func (h *history) knowsOfLag(r *read, l *load, deletion *write) bool {
	from, to := min(deletion.began.at, l.wanted()), r.ended.at
	mayBeOwnHedge := l.node == r.node && l.caller != nil && l.began.at >= l.caller.halfTime()
	if h.redis && h.config.FailSafe.MaxAge == 0 && !mayBeOwnHedge && deletion.acked.at < l.began.at-h.latency {
		return !h.affected(everyNode, from, to, slices.Concat(dataStalls, evictions, []action{cut, fillRedis, refusal})...)
	}
	return deletion.acked.at < r.began.at-h.margin() && h.calm(from, to) && !h.degraded()
}

// checkAbsence expects that a loader has found no item within NegativeTTL.
func checkAbsence(h *history, r *read) string {
	if r.found || r.err != nil || !h.sourced() {
		return ""
	}
	kept := h.config.NegativeTTL + h.margin()
	if !h.tracks() || h.affected(r.node, r.began.at-kept, r.ended.at, networkFaults...) {
		kept += h.config.NegativeTTL // see mayHaveNextTTL
	}
	if slices.ContainsFunc(h.items[r.item].loads, func(l *load) bool {
		return !l.rows[r.item].exists && (l.overlaps(r.began.at-kept, r.ended.at) || h.waitedFor(r, l))
	}) {
		return ""
	}
	return fmt.Sprintf("no loader has said so within %v", kept)
}

// askedSince reports whether the node of a read may have got its answer from Redis or its loader since some time.
func (h *history) askedSince(r *read, from time.Duration) bool {
	return slices.ContainsFunc(h.commands[r.node], func(m sent) bool { return m.at >= from && m.before(r.ended) }) ||
		slices.ContainsFunc(h.items[r.item].loads, func(l *load) bool {
			return l.node == r.node && l.overlaps(from, r.ended.at) && (!r.found || l == h.loadOf(r))
		})
}

// checkLocalTTL expects that the node of a hit has asked Redis or the loader within LocalTTL.
func checkLocalTTL(h *history, r *read) string {
	from := r.began.at - h.config.LocalTTL - h.margin()
	if !r.found || r.took() > 0 || h.config.FailSafe.MaxAge > 0 && h.mayBeStale(r) || h.affected(r.node, from, r.ended.at, dataStalls...) || h.askedSince(r, from) {
		return ""
	}
	return fmt.Sprintf("the node has not fetched or loaded it since %v", from)
}

// outage returns a fault of these kinds that has certainly lasted from before some time until the end of a read, or nil. Faults that overlap may
// end each other.
func (h *history) outage(r *read, since time.Duration, kinds ...action) *event {
	for _, e := range h.events {
		during := slices.Contains(kinds, e.do) && e.node == r.node && e.began.at+h.margin() < since && r.ended.at < e.ended.at
		// A failover cuts only the connections to Redis, and with RequireBus those carry no invalidations.
		sparesBus := h.requiresBus() && e.do == cut && h.lostWithin(e.began.at, e.began.at)
		if during && !sparesBus && h.confirms() && !slices.ContainsFunc(h.events, func(other *event) bool {
			return other != e && other.node == r.node && slices.Contains(with(dataStalls, freezeLink, cut, cutLink, untrack), other.do) &&
				other.overlaps(e.began.at-h.aftermath(), r.ended.at)
		}) {
			return e
		}
	}
	return nil
}

// checkFailReads covers a tracking connection that was reset, which a node notices at once.
func checkFailReads(h *history, r *read) string {
	if h.options.OnDisconnect != nearcache.FailReads || r.bypassed&nearcache.BypassRedis != 0 || r.err != nil {
		return ""
	}
	if e := h.outage(r, r.began.at, cut, cutLink); e != nil {
		return fmt.Sprintf("the tracking connection has been down since %v", e.began.at)
	}
	return ""
}

// checkUnconfirmed is checkStaleness without the need for a write. A node that has heard nothing for longer than the
// staleness bound must not answer from memory.
func checkUnconfirmed(h *history, r *read) string {
	limit, ok := h.boundOf(r)
	since := r.began.at - limit - h.margin()
	if r.err != nil || !ok {
		return ""
	}
	if e := h.outage(r, since, cut, cutLink, freeze, freezeLink); e != nil && !h.askedSince(r, since) && !h.askedRedis(r) {
		return fmt.Sprintf("the tracking connection has been silent since %v", e.began.at)
	}
	refilled := h.affected(r.node, since, r.ended.at, cutBus, cut, cutLink, loseMessages) // after a gap, from Redis
	if e := h.outage(r, since, refusedFrame); e != nil && !refilled && !h.askedSince(r, since) && !h.askedRedis(r) {
		return fmt.Sprintf("the broker has refused the node's frames since %v", e.began.at)
	}
	return ""
}

func checkOwnValue(_ *history, r *read) string {
	if r.found && r.value.WasRead {
		return "another reader has overwritten that value"
	}
	return ""
}

func checkClone(h *history, r *read) string {
	if r.found && h.config.Clone != nil && !r.value.Copy {
		return "that is the shared value"
	}
	return ""
}
