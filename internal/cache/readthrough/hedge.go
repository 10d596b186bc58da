package readthrough

import (
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reader that has used half its time starts a hedged load of the keys whose flights are hindered: see progress.shouldHedge.
// Before that, and without a deadline, only a dead node makes a patient reader start one: see terms.patient.
//
// A hedged load has its own flight and no lease. It leaves the first flight alone, and the reader takes the first success.
// Readers share a hedged load that began after they did.

// errHedged is why a hedged load has no lease.
var errHedged = errors.New("a reader could not wait for Redis, for a silent node or for a larger batch")

// hedgeDelay is how long a round trip may take before it hinders a reader.
func (p *Pipeline) hedgeDelay() time.Duration { return p.Node.RemoteTimeout / 10 }

// considerHedge helps the open slots whose flights are hindered.
func (r *read) considerHedge(now localcache.Instant) {
	var delayed []*keyRead
	pastHalf := r.plan.budget.pastHalf(now)
	for i := range r.waiting.batch {
		s := &r.waiting.batch[i]
		if r.settle(s) || r.flights.Done(s.flight) == nil {
			continue
		}
		p := r.progressOf(s)
		needsHelp := p.dead || pastHalf && p.shouldHedge(r.plan.keys, now, r.hedgeDelay())
		if needsHelp && !r.takeUnstored(s, p) && s.hedge == nil {
			delayed = append(delayed, s)
		}
	}
	switch {
	case len(delayed) == 0, r.borrow().UsesConnection():
	case r.borrow().Serial():
		r.hedgeInCall(delayed)
	default:
		r.startHedge(delayed)
	}
}

// progressOf returns the progress of a slot's flight, or of another flight that is storing a result for this read.
// A load that began after the read satisfies it, even if the read's own flight is still in a queue.
func (r *read) progressOf(s *keyRead) progress {
	own := s.flight.Data.status.effective()
	sharesLoads := r.plan.lease == toFill && r.plan.loads()
	if own.result != nil || !sharesLoads {
		return own
	}
	running := r.loads.Running(s.Hash)
	if running == nil {
		return own
	}
	if other := running.Result.status.get(); other.result != nil && r.beganAt < other.validAt {
		return other
	}
	return own
}

// takeUnstored answers a slot with a loaded result that is still on its way to Redis.
func (r *read) takeUnstored(s *keyRead, p progress) bool {
	if p.result != nil {
		s.answerEarly(r.resultOf(p.result))
	}
	return s.answered
}

// startHedge runs the hedged loads in a read of their own, because the workers of this one may all be waiting for Redis.
func (r *read) startHedge(delayed []*keyRead) {
	if r.hedgeRead == nil {
		r.hedgeRead = &read{Pipeline: r.Pipeline, plan: r.plan, span: r.span}
		r.hedgeRead.plan.hedged = true
		r.hedgeRead.caller.request = r.borrow()
	}
	flights := make([]*flight, len(delayed))
	for i, s := range delayed {
		first := &s.flight.Data
		s.hedge = &flight{Name: s.flight.Name}
		fs := &s.hedge.Data
		fs.key, fs.span, fs.from, fs.beganAt = first.key, r.span, r.owner(s.Key), r.beganAt
		fs.first, fs.awaited = &first.status, first.status.lastHedge()
		fs.reply, fs.step = l2.Reply{State: l2.Unavailable, Err: errHedged}, loadWithoutLease
		if r.plan.remembers {
			fs.lastGood.Store(r.FailSafe.Token(s.Hash))
		}
		flights[i] = s.hedge
	}
	r.hedgeRead.enqueue(flights)
}

// claimKey returns the key under which the read's loads of an item exclude each other.
func (r *read) claimKey(f *flight) localcache.Key {
	if r.plan.hedged {
		return f.Key.Twin()
	}
	return f.Key
}

// settle answers a slot with the success of its hedged load, unless the first flight has succeeded.
// It reports whether the slot is answered.
func (r *read) settle(s *keyRead) bool {
	if !s.answered && s.hedge != nil && r.succeeded(s.hedge) && !r.succeeded(s.flight) {
		s.answerEarly(r.resultOf(&s.hedge.Data.outcome))
	}
	return s.answered
}

func (r *read) succeeded(f *flight) bool {
	o := &f.Data.outcome
	return r.flights.Done(f) == nil && errs.Failure(o.err) == nil && o.stale == nil && !o.expired
}

// withHedgeFailure adds the failure of a slot's hedged load to the error of a reader that has run out of time.
func (r *read) withHedgeFailure(s *keyRead, ended error) error {
	if s.hedge == nil || r.flights.Done(s.hedge) != nil {
		return ended
	}
	failure := errs.Failure(s.hedge.Data.outcome.err)
	if failure == nil || failure == errDeclined { //nolint:errorlint // a loader may wrap it
		return ended
	}
	return fmt.Errorf("%w, and a second load has failed: %w", ended, failure)
}

// keepHedged precedes the answer of a hedged load. Its result may be newer than the one that another flight is about to
// get, and later readers must not go back in time. So L1 serves the result, or the key's tokens end.
func (r *read) keepHedged(a *attempt, began localcache.Instant) {
	kept := false
	if first := a.Data.first; first != nil && a.result.ok {
		first.whileAtLease(func() { kept = r.keepUnstored(a, a.result.entry, began) })
	}
	if kept {
		r.waiters.Wake(a.Key) // the first flight ends with it: see endWithUnstored
	} else if errs.Failure(a.err) == nil && !r.servesSame(a) && !r.repeatsFirst(a) {
		r.View.Discard(a.Key)
	}
}

// servesSame reports whether L1 already serves the value of an attempt.
func (r *read) servesSame(a *attempt) bool {
	held, info, ok := r.View.PeekValue(a.Key)
	servesValue := ok && info.State == localcache.Servable && !held.Absent && !held.Unstored
	return servesValue && a.err == nil && r.Codec.Equal(r.Values.Of(held), a.value)
}

// repeatsFirst reports whether the load beside which an attempt began has ended with the same result. Without Redis,
// all later results come from later loads, so they are no older.
func (r *read) repeatsFirst(a *attempt) bool {
	if a.firstLoad == nil || r.loads.Running(a.Key) == a.firstLoad {
		return false
	}
	first := &a.firstLoad.Result.outcome
	if first.absent || a.absent {
		return first.absent == a.absent
	}
	hasValue := first.err == nil && first.stale == nil && !first.value.Empty()
	return hasValue && a.err == nil && r.Codec.Equal(first.value, a.value)
}
