package readthrough

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/telemetry"
)

// answer waits for the flights of the open slots. It reports whether a slot needs a new flight.
func (r *read) answer(batch []slot) (again bool) {
	r.waiting = waiting{batch: batch}
	var joined []*flight
	for i := range batch {
		if s := &batch[i]; !s.answered && !s.leads {
			s.flight.Data.readers.followers.Add(1)
			joined = append(joined, s.flight)
		}
	}
	defer func() {
		for _, f := range joined {
			f.Data.readers.followers.Add(-1)
		}
		for _, f := range r.waiting.impatientFor {
			f.Data.readers.impatient.Add(-1)
		}
		r.waiting = waiting{}
	}()
	if queued := lists.Filter(joined, r.maySteal); len(queued) > 0 && r.plan.batch {
		r.push(queued)
	}
	r.waitAll(r.ctx, true)
	if len(joined) > 0 {
		ctx, span := r.Node.Telemetry.StartFollow(r.ctx, r.Keys.Cache, telemetry.ScopeProcess, r.leaders(joined)...)
		r.waitAll(ctx, false)
		defer func() { span.End(firstFailure(batch)) }()
	}
	r.fallBackFailed()
	for i := range batch {
		if s := &batch[i]; !s.answered {
			if r.retries(s) {
				again = true
			} else {
				s.setAnswer(r.resultOf(&s.flight.Data.outcome))
			}
		}
	}
	if again && slices.ContainsFunc(batch, func(s slot) bool { return r.failedForAnother(&s) }) {
		r.loadAlone(batch)
		return false
	}
	return again
}

// resultOf passes on the staleness of a loader's input, unless the read has a bound of its own.
func (r *read) resultOf(o *outcome) Result {
	switch {
	case o.err == errDeclined && send.Expired(r.ctx): //nolint:errorlint // a loader may wrap it
		return Result{Err: expired(r.ctx)}
	case o.stale == nil:
		return Result{Value: o.value, Err: o.err}
	case r.plan.Bounded:
		return Result{Err: r.staleInput(o.stale)}
	}
	r.plan.call.Taint(*o.stale)
	return Result{Value: o.value, Err: o.err, Stale: errs.Failure(o.err) == nil, Age: o.stale.Age, Reason: o.stale.Reason}
}

// maySteal reports whether this read may load a flight that waits in another read's queue. Both need a loader.
func (r *read) maySteal(f *flight) bool {
	return r.plan.loads() && f.Data.stealable && !f.Data.loaderless
}

// retries reports whether the failure of a slot's ended flight is another read's alone: that read had no loader, left the queue,
// or loaded in its own transaction.
// The read of a Compute also starts over if it has joined a batch, because a derived value needs the TTL.
func (r *read) retries(s *slot) bool {
	j := &s.flight.Data
	if j.outcome.backedOff { // the pause ends with the last good value, which the check for missed deletions may have dropped
		return r.FailSafe.Peek(s.Hash).Value.Empty()
	}
	if j.outcome.err == errDeclined { //nolint:errorlint // a loader may wrap it
		// A leader that still waits has lost its flight to another batch, which then gave up.
		wanted := !send.Expired(r.ctx) && !r.origin().Spoiled()
		return wanted && (!s.leads || r.plan.priority != inflight.Background)
	}
	if r.failedForAnother(s) {
		return true
	}
	return !s.leads && j.outcome.withoutTTL && r.plan.inputs != nil ||
		!s.leads && j.loaderless && r.plan.loads() && j.outcome.err != nil && !j.outcome.absent
}

// maxLinks is how many links of a span the OpenTelemetry SDK keeps by default.
const maxLinks = 128

// leaders returns the distinct spans of the reads that lead the flights.
func (r *read) leaders(flights []*flight) (spans []trace.SpanContext) {
	for _, f := range flights {
		if span := f.Data.span; span.IsSampled() && len(spans) < maxLinks && !slices.ContainsFunc(spans, span.Equal) {
			spans = append(spans, span)
		}
	}
	return spans
}

// waiting is the state of the answer stage. Only the caller's goroutine uses it.
type waiting struct {
	batch        []slot
	checked      chan struct{} // closed when DropDeleted has returned; nil until it is started
	proven       chan struct{} // the channel above, while an overdue read waits for the proof of a last good value
	impatientFor []*flight     // nil until half of the caller's time has passed
	overdue      bool          // the soft deadline has passed
}

// waitAll waits for the flights that the read leads, or for the others. Afterwards each such slot is answered or its flight has ended.
func (r *read) waitAll(ctx context.Context, led bool) {
	for i := range r.waiting.batch {
		s := &r.waiting.batch[i]
		if s.answered || s.leads != led {
			continue
		}
		if done := r.flights.Done(s.flight); done != nil {
			r.wait(ctx, s, done)
		}
	}
}

func (r *read) wait(ctx context.Context, s *slot, done <-chan struct{}) {
	r.demandAll()
	r.probeIfOverdue(s)
	f := s.flight
	if !s.leads && ctx.Err() == nil {
		f.Data.readers.blocked.Store(true)
		if r.maySteal(f) && !r.serial() {
			r.hurry(f)
		}
	}
	ctx, release := f.Watch(ctx)
	defer release()
	for !s.answered {
		var timer <-chan time.Time
		switch {
		case r.plan.softDeadline == 0 || r.waiting.overdue:
		case r.waiting.checked == nil:
			timer = at(r.plan.halfway())
		default:
			timer = at(r.plan.softDeadline)
		}
		select {
		case <-done:
			return
		case <-r.connectionTimer():
			r.goAlone()
		case <-r.waiting.proven:
			r.waiting.proven = nil
			r.fallBack()
		case <-r.hedgeTimer():
			r.losePatience()
		case <-timer:
			if r.waiting.checked == nil {
				r.checkDeletions()
			} else if !s.leads || !r.staysForLoad() {
				r.fallBackOverdue()
			}
		case <-ctx.Done():
			if r.plan.softDeadline != 0 && !r.waiting.overdue && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				r.fallBackOverdue() // this goroutine was held up past both deadlines
			}
			if !r.plan.shared {
				r.end(f, outcome{err: background.Cause(ctx)}) // nobody else wants the result
			} else if !s.answered {
				s.setAnswer(Result{Err: background.Cause(ctx)})
			}
			return
		}
	}
}
