package readthrough

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/internal/usercode"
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

// cancelIfUnwanted lets inflight.ReaderCounts cancel a loader call whose readers have all left. Call End when the
// loader has returned.
func (r *read) cancelIfUnwanted(attempts []*attempt, cancel func()) inflight.End {
	if r.plan.lease == noLease { // a load that stores nothing ends with its caller
		return func(bool) bool { return false }
	}
	var keptUntil localcache.Instant
	for _, a := range attempts {
		keptUntil = max(keptUntil, r.keptUntil(a))
	}
	keys := lists.Map(attempts, func(a *attempt) localcache.Key { return a.Key })
	if r.plan.lease != toRefresh {
		return r.readerCounts.Begin(keys, keptUntil, r.MaxOrphanedLoads, &r.Limiter, cancel)
	}
	leave := r.joinForRefresh(keys)
	end := r.readerCounts.Begin(keys, keptUntil, r.MaxOrphanedLoads, &r.Limiter, cancel)
	return func(succeeded bool) (advise bool) {
		defer leave()
		return end(succeeded)
	}
}

// minRefreshWait is how long a refresh counts as awaited at least. Refreshes exist for items that take longer than their
// readers wait.
const minRefreshWait = time.Second

// joinForRefresh counts the read that has started a refresh as its reader, for the length of that read's timeout or
// until leave is called. The read's own query would have run as long. If a refresh had no reader from its start, a burst
// of healthy refreshes would queue for the connection pool, look overdue, and be cancelled.
func (r *read) joinForRefresh(keys []localcache.Key) (leave func()) {
	r.readerCounts.Join(keys...)
	leaveOnce := sync.OnceFunc(func() { r.readerCounts.Leave(keys...) })
	timeout := time.AfterFunc(max(reqctx.TimeoutOf(r.origin()), minRefreshWait), leaveOnce)
	return func() {
		timeout.Stop()
		leaveOnce()
	}
}

// LoadsShed returns how many loader calls Config.MaxOrphanedLoads has cancelled.
func (p *Pipeline) LoadsShed() uint64 { return p.readerCounts.Stats().Shed }

// AdviseHigherLimit logs that a cache's limit of orphans may be too low: see inflight.End.
func AdviseHigherLimit(n *node.Node, cache string) {
	n.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
		"nearcache: a slow load succeeded after others were cancelled for lack of a reader: "+
			"if some items are always slow, raise Config.MaxOrphanedLoads",
		slog.String("cache", cache))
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
