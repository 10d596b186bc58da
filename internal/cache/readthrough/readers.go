package readthrough

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// joinReaders counts the caller as a reader of its unanswered keys, so that their loads are not cancelled as unwanted.
// Background reads are not counted. Call it before waiting for a flight or starting a load. The first call must be on
// the caller's goroutine, and later calls do nothing.
func (r *read) joinReaders() {
	c := &r.caller
	if c.batch == nil || !r.plan.waits() || r.plan.priority == inflight.Background {
		return
	}
	for i := range c.batch {
		if s := &c.batch[i]; !s.answered {
			c.joined = append(c.joined, s.Hash)
		}
	}
	c.batch = nil
	r.readerCounts.Join(c.joined...)
}

// leaveReaders undoes joinReaders when the caller returns. A caller that fail-safe has answered early counts as a
// reader until its deadline, because its loads are meant to go on.
func (r *read) leaveReaders() {
	keys, counts := r.caller.joined, &r.readerCounts
	if len(keys) == 0 {
		return
	}
	if !r.caller.answeredEarly {
		counts.Leave(keys...)
		return
	}
	rest := r.LeaseTTL()
	if deadline, ok := r.ctx.Deadline(); ok {
		rest = min(rest, time.Until(deadline))
	}
	counts.LeaveAfter(rest, keys...)
}

// awaited reports whether a reader is waiting for a flight's key.
func (p *Pipeline) awaited(f *flight) bool { return p.readerCounts.Of(f.Key).Waiting }

// cancelIfUnwanted lets inflight.ReaderCounts cancel a loader call whose readers have all left. Call end when the
// loader has returned.
func (r *read) cancelIfUnwanted(attempts []*attempt, cancel func()) (end func(succeeded bool)) {
	// Other loads need no cancellation. Loads that store nothing end with their caller, and refreshes are limited in
	// number.
	if r.plan.lease != toFill && r.plan.lease != toUpdate {
		return func(bool) {}
	}
	var keptUntil localcache.Instant
	for _, a := range attempts {
		keptUntil = max(keptUntil, r.keptUntil(a))
	}
	return r.readerCounts.Begin(lists.Map(attempts, func(a *attempt) localcache.Key { return a.Key }), keptUntil, cancel)
}

// keptUntil returns until when the result of a load that begins now could be cached for later readers, or 0 if it
// cannot be cached. After that instant, a load without a reader is useless.
func (r *read) keptUntil(a *attempt) localcache.Instant {
	switch {
	case r.plan.lease == toUpdate:
		return 0
	case r.plan.hedged:
		var until localcache.Instant
		a.Data.first.whileAtLease(func() { until = localcache.Now().Add(r.Node.MaxStaleness) })
		return until
	case a.refusal == nil, a.unmarked(), r.plan.remembers:
		return localcache.Never
	case errors.Is(a.refusal, errLeased):
		return 0
	}
	return localcache.Now().Add(r.Node.MaxStaleness) // only L1 caches the result: see keepUnstored
}
