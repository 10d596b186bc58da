package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A reader in a transaction holds a connection and perhaps row locks. Another load or write may need those, and neither
// the database nor the cache would see that deadlock. So a reader whose loader uses its connection waits only for Redis
// and for its own queries. Those run one at a time, and nobody shares the result of one that has no lease.

// usesConnection reports whether a read must make its own queries in place of sharing those of others.
func (r *read) usesConnection() bool {
	return r.plan.mayLoadAlone() && r.loadsOnConnection()
}

// loadsOnConnection reports whether the loader is known to take the reader's transaction or connection.
func (r *read) loadsOnConnection() bool {
	return r.plan.origin == nil && r.Contexts.Any() && r.borrow().UsesConnection()
}

// waitsForOthers reports whether a slot's flight depends on somebody else's load. Otherwise the channel is closed
// when that may have changed.
func (r *read) waitsForOthers(s *keyRead) (bool, <-chan struct{}) {
	p, changed := s.flight.Data.status.watch()
	if s.leads {
		isStolen := p.state == loading && p.loader != r
		return p.state == awaitingLease || p.state == awaitingLoad || isStolen, changed
	}
	return p.state != fetching && p.state != storing, changed
}

// loadRest loads the slots that still wait for others, once the reader's connection is idle.
func (r *read) loadRest() {
	var rest []*keyRead
	for i := range r.waiting.batch {
		if s := &r.waiting.batch[i]; !s.answered && r.flights.Done(s.flight) != nil {
			rest = append(rest, s)
		}
	}
	if len(rest) > 0 {
		r.answerAlone(rest)
	}
}

// loadOpenAlone loads all slots without an answer, in place of starting over.
func (r *read) loadOpenAlone() {
	var open []*keyRead
	for i := range r.waiting.batch {
		if s := &r.waiting.batch[i]; !s.answered {
			open = append(open, s)
		}
	}
	r.answerAlone(open)
}

func (r *read) answerAlone(open []*keyRead) {
	for i, own := range r.loadAlone(open, r.plan.fallsBack) {
		open[i].answerEarly(own.answer)
	}
}

// hedgeInCall is startHedge for a reader whose loads must not overlap. After a failure, the first flight may still answer.
func (r *read) hedgeInCall(delayed []*keyRead) {
	if r.borrow().Busy() {
		return
	}
	for i, own := range r.loadAlone(delayed, false) {
		delayed[i].hedge = own.flight
	}
}

// failedForAnother reports whether the ended flight of an open slot has failed in another request's transaction.
// Its other readers then load alone, because in an outage they would fail one after another.
func (r *read) failedForAnother(s *keyRead) bool {
	if s.answered || !r.plan.loads() || r.plan.origin != nil {
		return false
	}
	owner := s.flight.Data.outcome.owner
	return owner != nil && owner != r.borrow().Outermost() && !send.Expired(r.ctx)
}

// loadAlone loads the keys of some slots inside the caller's call, without Redis. It returns a new slot for each.
// A hedged load that already runs may still answer first.
func (r *read) loadAlone(open []*keyRead, fallsBack bool) []keyRead {
	r.borrow().Reclaim()
	r.caller.reclaimed = true
	pl := r.plan
	pl.hedged, pl.shared, pl.lease, pl.fillsL1, pl.remembers, pl.inputs = true, false, noLease, false, false, nil
	pl.fallsBack = fallsBack
	pl.budget = r.budgetOf(r.ctx, &pl)
	own := lists.Map(open, func(s *keyRead) keyRead { return keyRead{Lookup: s.Lookup, hedge: s.hedge} })
	r.run(r.ctx, pl, r.span, own)
	return own
}
