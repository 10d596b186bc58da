package readthrough

import "time"

// A reader in a transaction holds a connection and perhaps row locks. The load or write that it waits for may need
// those, and neither the database nor the cache sees that deadlock. So such a reader soon loads for itself.

// connectionPatience is how long a reader that holds a connection waits for others.
const connectionPatience = 250 * time.Millisecond

// connectionTimer fires when the reader should call goAlone. It is nil for most reads.
func (w *waiter[V]) connectionTimer() <-chan time.Time {
	if w.plan.lease != toFill || w.plan.origin != nil || !w.plan.loads() || !w.Contexts.Any() {
		return nil
	}
	return time.After(connectionPatience)
}

// goAlone answers the open slots with loads that store nothing, if the reader's own connection is idle.
func (w *waiter[V]) goAlone() {
	if request := w.borrow(); !request.HoldsConnection() || !request.Reclaim() {
		return
	}
	pl := w.plan
	pl.shared, pl.lease, pl.fillsL1, pl.remembers = false, noLease, false, false
	pl.softDeadline = 0
	w.run(w.ctx, pl, w.span, w.batch)
}
