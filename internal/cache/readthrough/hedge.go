package readthrough

import (
	"cmp"
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// The node that holds a lease may have died. So a flight whose reader has used half its time starts a hedge: a load of
// the same key without a lease. The flight goes on waiting for the lease too, and the first result answers it.

// errHedged is the refusal of a hedge. L1 keeps its result as during an outage, so later readers need not wait.
var errHedged = errors.New("another node has held the lease for half of a reader's time")

type hedgeState uint8

const (
	notHedged    hedgeState = iota
	hedgeStarted            // the flight has a hedge, and has not yet taken its result
	hedgeTaken              // a flight has at most one hedge
	isHedge                 // the flight is itself the hedge of another one
)

// hedging links a flight and its hedge.
type hedging struct {
	state  hedgeState
	job    *job            // of the hedge, while hedgeStarted
	done   <-chan struct{} // closed when the hedge has ended; nil unless hedgeStarted
	needed func() bool     // for isHedge: whether an impatient reader still waits
}

// hedgeTimer fires when the reader has used half its time. It is nil for a reader that waits as long as it takes.
func (r *read) hedgeTimer() <-chan time.Time {
	deadline, limited := r.ctx.Deadline()
	if !limited || r.waiting.impatientFor != nil || r.plan.lease != toFill || !r.plan.loads() {
		return nil
	}
	return at(r.plan.Began.Add(r.plan.timeUntil(deadline) / 2))
}

// losePatience asks the flights of all open slots for a hedge.
func (r *read) losePatience() {
	for i := range r.waiting.batch {
		if s := &r.waiting.batch[i]; !s.answered {
			r.waiting.impatientFor = append(r.waiting.impatientFor, s.flight)
			if s.flight.Data.readers.impatient.Add(1) == 1 {
				r.waiters.Wake(s.Hash)
			}
		}
	}
}

func (j *job) isHedge() bool { return j.hedge.state == isHedge }

// hedge starts the hedge of a flight that waits for another node's lease, if one is due. It returns a channel that is
// closed when the hedge has ended, or nil if there is none to wait for.
func (r *read) hedge(f *flight) <-chan struct{} {
	j := &f.Data
	due := j.hedge.state == notHedged && j.readers.impatient.Load() > 0 && !l2.IsWriteMarker(j.reply.Data)
	if !due {
		return j.hedge.done
	}
	needed := func() bool { return j.readers.impatient.Load() > 0 && r.flights.Done(f) != nil }
	hedge := &flight{Name: f.Name, Token: f.Token, Data: job{key: j.key, span: j.span, from: j.from, reply: j.reply}}
	hedge.Data.beganAt = j.beganAt
	hedge.Data.hedge = hedging{state: isHedge, needed: needed}
	j.hedge = hedging{state: hedgeStarted, job: &hedge.Data, done: r.flights.Done(hedge)}
	if !r.plan.loads() { // the impatient reader has a loader, and starts over
		r.end(hedge, outcome{err: errDeclined})
		return j.hedge.done
	}
	if r.plan.remembers {
		hedge.Data.lastGood.Store(r.FailSafe.Token(f.Key))
	}
	hedge.Data.readers.followers.Store(1)
	hedge.Data.queued.Store(true)
	r.queue.aside.hedges.Store(true)
	r.push([]*flight{hedge})
	return j.hedge.done
}

// takeHedge makes the load of an ended hedge the one that a flight has waited for. If the hedge was dropped, it ends
// the flight and reports true.
func (r *read) takeHedge(f *flight) (ended bool) {
	j := &f.Data
	select {
	case <-j.hedge.done:
	default:
		return false
	}
	hedge := j.hedge.job
	j.hedge = hedging{state: hedgeTaken}
	j.awaited = cmp.Or(hedge.awaited, j.awaited)
	if hedge.outcome.err != errDeclined { //nolint:errorlint // a loader may wrap it
		return false
	}
	r.end(f, hedge.outcome)
	return true
}
