package readthrough

import (
	"context"
	"errors"
	"slices"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// answer waits for the flights of the unanswered keys. It reports whether a key needs a new flight. restarts is how
// often the read has already started over.
func (r *read) answer(batch []keyRead, restarts int) (again bool) {
	r.waiting = waiting{batch: batch, restarts: restarts, budget: r.plan.budget}
	defer func() { r.waiting = waiting{} }()
	var joined []*flight
	for i := range batch {
		if s := &batch[i]; !s.answered && !s.leads {
			joined = append(joined, s.flight)
		}
	}
	if stolen := lists.Filter(joined, r.maySteal); len(stolen) > 0 && r.plan.batch {
		r.push(stolen)
	}
	r.waitAll(r.ctx, true)
	if len(joined) > 0 {
		ctx, span := r.Node.Telemetry.StartFollow(r.ctx, r.Keys.Cache, telemetry.ScopeProcess, r.leaders(joined)...)
		r.waitAll(ctx, false)
		defer func() { span.End(firstFailure(batch)) }()
	}
	if r.waiting.loadsRest {
		r.loadRest()
	}
	r.fallBackFailed()
	for i := range batch {
		if s := &batch[i]; !r.settle(s) {
			if r.retries(s) {
				again = true
				s.leftBatch = s.leftBatch || r.failedWithLargerBatch(s)
			} else {
				s.setAnswer(r.resultOf(&s.flight.Data.outcome))
			}
		}
	}
	failedForAnother := func(s keyRead) bool { return r.failedForAnother(&s) }
	if !again || !r.reclaimed && !slices.ContainsFunc(batch, failedForAnother) {
		return again
	}
	r.loadOpenAlone()
	return false
}

// resultOf turns a flight's outcome into this reader's result. If the loader has read a stale value, the result is
// stale too. A read with its own staleness bound gets an error instead.
func (r *read) resultOf(o *outcome) Result {
	switch {
	case o.err == errDeclined && send.Expired(r.ctx): //nolint:errorlint // a loader may wrap it
		return Result{Err: expired(r.ctx)}
	case o.stale == nil:
		return Result{Value: o.value, Err: o.err, Source: r.sourceOf(o)}
	case r.plan.Bounded:
		return Result{Err: r.staleInput(o.stale)}
	}
	r.plan.call.Taint(*o.stale)
	return Result{
		Value: o.value, Err: o.err, Source: r.sourceOf(o),
		Stale: errs.Failure(o.err) == nil, Age: o.stale.Age, Reason: o.stale.Reason,
	}
}

// maySteal reports whether this read may take over a flight that waits in another read's queue. Both reads need a
// loader. A reader whose loader uses the reader's transaction makes its own query instead: see loadRest.
func (r *read) maySteal(f *flight) bool {
	return r.plan.loads() && f.Data.stealable && !f.Data.loaderless && !r.usesConnection()
}

// retries reports whether a key needs a new flight, because its flight has failed for a reason that concerns only
// another reader. That reader had no loader, left while the load was queued, loaded in its own transaction, passed its
// cancellation to the loader, or asked for more keys. The read of a Compute also starts over if it has joined the flight
// of a batch. That flight lacks the TTL, which a derived value needs.
func (r *read) retries(s *keyRead) bool {
	fs := &s.flight.Data
	// RetryAfter has skipped the loader, because a last good value could answer. If the check for missed deletions has
	// dropped that value since, the read must load after all.
	if fs.outcome.backedOff {
		last := r.FailSafe.Peek(s.Hash)
		return last.Value.Empty() || !r.mayPause(last)
	}
	if fs.outcome.err == errDeclined { //nolint:errorlint // a loader may wrap it
		// Even the reader that started the flight may have to retry: another batch can take over its queued load, and
		// then give up.
		wanted := !send.Expired(r.ctx) && !r.origin().Spoiled()
		return wanted && (!s.leads || r.plan.priority != inflight.Background)
	}
	if r.failedForAnother(s) || r.failedWithLargerBatch(s) {
		return true
	}
	if fs.outcome.foreign.Retries(r.waiting.restarts, r.plan.call != nil) {
		return r.plan.priority != inflight.Background && !send.Expired(r.ctx)
	}
	lacksTTL := fs.outcome.withoutTTL && r.plan.inputs != nil
	needsLoad := fs.outcome.expired || fs.outcome.err != nil && !fs.outcome.absent
	return !s.leads && (lacksTTL || needsLoad && fs.loaderless && r.plan.loads())
}

// failedWithLargerBatch reports whether a key has failed with a loader call that had more keys than the reader has asked
// for. Another key may have caused the failure, so the reader tries once more. Without a cache, it would have made that
// query too.
func (r *read) failedWithLargerBatch(s *keyRead) bool {
	mayLoad := r.plan.mayLoadAlone() && r.plan.priority != inflight.Background
	return mayLoad && s.flight.Data.outcome.failedKeys > r.plan.keys && !s.leftBatch && !send.Expired(r.ctx)
}

// maxLinks is how many links of a span the OpenTelemetry SDK keeps by default.
const maxLinks = 128

// leaders returns the distinct trace spans of the reads that started the flights, for links from this read's span.
func (r *read) leaders(flights []*flight) (spans []trace.SpanContext) {
	for _, f := range flights {
		if span := f.Data.span; span.IsSampled() && len(spans) < maxLinks && !slices.ContainsFunc(spans, span.Equal) {
			spans = append(spans, span)
		}
	}
	return spans
}

// waiting is the state of a read while it waits for its fetches and loads. Only the caller's goroutine uses it.
type waiting struct {
	batch     []keyRead
	restarts  int
	budget    budget        // when the read turns to fail-safe or to a hedged load
	checked   chan struct{} // closed when FailSafe.DropDeleted has returned; nil until it is started
	proven    chan struct{} // equals checked while a last good value is withheld until that check ends; otherwise nil
	loadsRest bool          // the read makes its own query for the remaining keys: see connection.go
}

// waitAll waits for the flights that the read has started if led is true, and otherwise for the flights that it has
// joined.
func (r *read) waitAll(ctx context.Context, led bool) {
	for i := range r.waiting.batch {
		s := &r.waiting.batch[i]
		if s.leads == led && r.isOpen(s) {
			r.wait(ctx, s)
		}
	}
}

// isOpen reports whether a key has no answer yet, and its flight or its hedged load may still bring an answer.
func (r *read) isOpen(s *keyRead) bool {
	switch {
	case r.settle(s):
		return false
	case r.flights.Done(s.flight) != nil:
		return true
	}
	hedgeRuns := s.hedge != nil && r.flights.Done(s.hedge) != nil
	return hedgeRuns && !r.succeeded(s.flight) && !r.retries(s)
}

// wait blocks until a key has an answer, has nothing left to wait for, or needs the reader's own query (see loadRest).
// Meanwhile it runs the timed actions of the read's budget.
func (r *read) wait(ctx context.Context, s *keyRead) {
	r.joinReaders()
	f := s.flight
	steals := func() bool { return !s.leads && r.maySteal(f) && ctx.Err() == nil }
	if steals() && !r.serial() {
		r.hurry(f)
	}
	ctx, release := f.Watch(ctx)
	defer release()
	for {
		first, hedge, changed := r.flights.Done(f), r.hedgeDone(s), r.Contexts.Learned()
		if !r.isOpen(s) {
			return
		}
		if r.usesConnection() {
			var others bool
			others, changed = r.waitsForOthers(s)
			if others {
				r.waiting.loadsRest = true
				return
			}
		}
		var moved <-chan struct{}
		if steals() {
			moved = r.steal(f)
		}
		select {
		case <-first:
		case <-hedge:
		case <-moved:
		case <-changed:
		case <-r.waiting.proven:
			r.waiting.proven = nil
			r.fallBack()
		case <-at(r.waiting.budget.next()):
			r.spend(s)
		case <-ctx.Done():
			r.giveUp(ctx, s)
			return
		}
	}
}

// hedgeDone returns a channel that is closed when a key's hedged load ends, or nil if no hedged load runs.
func (r *read) hedgeDone(s *keyRead) <-chan struct{} {
	if s.hedge == nil {
		return nil
	}
	return r.flights.Done(s.hedge)
}

// spend runs the timed action that is due while the read waits for a key: fail-safe's check for deletions, fail-safe's
// answer, or a hedged load.
func (r *read) spend(s *keyRead) {
	b, now := &r.waiting.budget, localcache.Now()
	switch b.next() {
	case b.check:
		b.check = 0
		r.checkDeletions()
	case b.fallBack:
		if !s.leads || !r.staysForLoad() {
			r.fallBackOverdue()
		}
	default:
		b.postponeHedge(now)
		r.considerHedge(now)
	}
}

// giveUp ends the wait for a key when the reader's context has ended. It still takes a result that is already there.
func (r *read) giveUp(ctx context.Context, s *keyRead) {
	if r.settle(s) || r.flights.Done(s.flight) == nil || r.takeUnstored(s, r.progressOf(s)) {
		return
	}
	if r.waiting.budget.fallBack != 0 && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		r.fallBackOverdue() // the goroutine woke only after the deadline, so serve the last good value now
	}
	ended := r.withHedgeFailure(s, background.Cause(ctx))
	if !r.plan.shared {
		r.end(s.flight, outcome{err: ended}) // nobody else wants the result
	} else if !s.answered {
		s.setAnswer(Result{Err: ended})
	}
}
