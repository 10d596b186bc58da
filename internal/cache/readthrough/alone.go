package readthrough

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A reader in a transaction holds a connection and perhaps row locks. The load or write that it waits for may need
// those, and neither the database nor the cache sees that deadlock. So such a reader soon loads for itself.

// connectionPatience is how long a reader that holds a connection waits for others.
const connectionPatience = 250 * time.Millisecond

// connectionTimer fires when the reader should call goAlone. It is nil for most reads.
func (r *read) connectionTimer() <-chan time.Time {
	if r.plan.lease != toFill || r.plan.origin != nil || !r.plan.loads() || !r.Contexts.Any() {
		return nil
	}
	return time.After(connectionPatience)
}

// goAlone stops waiting for others if the reader's own connection is idle.
func (r *read) goAlone() {
	if request := r.borrow(); request.HoldsConnection() && request.Reclaim() {
		r.loadAlone(r.waiting.batch)
	}
}

// failedForAnother reports whether the ended flight of an open slot has failed in another request's transaction.
// Its other readers then load alone, because in an outage they would fail one after another.
func (r *read) failedForAnother(s *slot) bool {
	if s.answered || !r.plan.loads() || r.plan.origin != nil {
		return false
	}
	owner := s.flight.Data.outcome.owner
	return owner != nil && owner != r.borrow().Outermost() && !send.Expired(r.ctx)
}

// loadAlone answers the open slots as a read with NoStore does.
func (r *read) loadAlone(batch []slot) {
	pl := r.plan
	pl.shared, pl.lease, pl.fillsL1, pl.remembers = false, noLease, false, false
	if pl.fallsBack {
		pl.softDeadline = lastMoment(r.ctx, pl.Began)
	}
	r.run(r.ctx, pl, r.span, batch)
}
