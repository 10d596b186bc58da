package dropin

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/reads/deps"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Query is the freshness that the reads of one call ask for, and what the call has already waited for.
type Query struct {
	readpolicy.Query
	Inputs       *deps.Set      // the inputs of the derived value that makes the call, or nil
	acceptsStale *loadcall.Call // that derived value's Compute call, if ServeStale may answer it

	ServerCheck *ServerCheck // nil for rueidis, which uses the node's own connections
	checked     checkResult  // the result of the server check that this call has waited for
}

// A checkResult says how a call's wait for a server check has ended.
type checkResult uint8

const (
	checkNotAwaited checkResult = iota
	checkPassed
	checkFailed
)

// Query returns the query of a call that begins now. A negative bound means Options.MaxStaleness. Any other bound holds
// even if Options.OnDisconnect allows stale reads. A loader's reads are always fresh, so that its result is safe to
// store.
func (c *Cache) Query(ctx context.Context, bound time.Duration) Query {
	now := localcache.Now()
	mark := loadcall.MarkOf(ctx)
	switch call := mark.Call; {
	case call != nil && call.Inputs != nil:
		return c.recordedQuery(now, bound, call)
	case call != nil || bound == 0:
		return Query{Query: readpolicy.Query{Began: now, NotBefore: now.Add(-causal.Fresh), Bounded: true}}
	}
	q := Query{Query: readpolicy.Query{Began: now, NotBefore: now.Add(-c.staleness)}}
	if bound > 0 {
		q.NotBefore, q.Bounded = now.Add(-bound), true
	}
	q.Follow(mark.NotBefore)
	return q
}

// Follow makes the query see every write from before an event, given the NotBefore of its loadcall.Mark. It does
// nothing for 0.
func (q *Query) Follow(event localcache.Instant) {
	if event != 0 && event > q.NotBefore {
		q.NotBefore, q.Ordered = event, true
	}
}

// FallBack is for a read that Redis has not answered. It reports whether ServeStale may answer it, and prepares q for
// that lookup: see readpolicy.Rules.FallsBack. The queries of loaders and Computes are Bounded, so it refuses them.
func (c *Cache) FallBack(q *Query) bool {
	q.Failed = c.reader.FallsBack(&q.Query)
	return q.Failed
}

// recordedQuery is Query inside the Compute of a derived value. The query always counts as having its own staleness
// bound, because readers with a tighter bound may share the derived value. ServeStale still applies where it would for
// a direct read. A Redis reply has no flag for staleness, so the lookup reports it to the Compute through acceptsStale.
func (c *Cache) recordedQuery(now localcache.Instant, bound time.Duration, call *loadcall.Call) Query {
	q := Query{Inputs: call.Inputs}
	if bound < 0 {
		bound = c.staleness
		if !call.Bounded {
			q.acceptsStale = call
		}
	}
	notBefore := max(now.Add(-cmp.Or(bound, causal.Fresh)), call.NotBefore)
	q.Query = readpolicy.Query{Began: now, NotBefore: notBefore, Bounded: true, Ordered: true}
	return q
}

// lacksCheck reports whether the client has not reached the tracked server within the bound.
func (q *Query) lacksCheck() bool {
	return q.ServerCheck != nil && q.ServerCheck.confirmedAt() < q.NotBefore
}

// awaitCheck requests a server check, waits for it, and reports whether it has passed. Later calls on the same query
// return the same result without waiting.
func (q *Query) awaitCheck(ctx context.Context, timeout time.Duration) bool {
	if q.checked == checkNotAwaited {
		ctx, cancel := background.WithTimeout(ctx, timeout)
		defer cancel()
		q.checked = checkFailed
		if q.ServerCheck.request().passes(ctx) {
			q.checked = checkPassed
		}
	}
	return q.checked == checkPassed
}
