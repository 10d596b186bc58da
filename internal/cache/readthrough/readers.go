package readthrough

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// joinReaders makes the caller a reader of the keys that it is about to wait for, or whose load it is about to start.
// The first call is on the caller's goroutine, and later ones do nothing.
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

// endDemand follows the caller's answers. A caller that fail-safe has answered counts as a reader until its deadline,
// because its loads are meant to go on.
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

// cancelIfUnwanted lets a loader call be cancelled once it has no reader, until end is called.
func (r *read) cancelIfUnwanted(attempts []*attempt, cancel func()) (end func(succeeded bool)) {
	if r.plan.lease != toFill && r.plan.lease != toUpdate { // the others end with their caller, or are limited in number
		return func(bool) {}
	}
	var keptUntil localcache.Instant
	for _, a := range attempts {
		keptUntil = max(keptUntil, r.keptUntil(a))
	}
	return r.readerCounts.Begin(lists.Map(attempts, func(a *attempt) localcache.Key { return a.Key }), keptUntil, cancel)
}

// keptUntil returns until when the result of a load that begins now would serve later readers, or 0.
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
	return localcache.Now().Add(r.Node.MaxStaleness) // see keepUnstored
}
