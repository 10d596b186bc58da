package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// One query may hang on a dead connection while the source is healthy. Every reader of its key would then fail until
// LoadTimeout. So a load that is overdue gets one probe: a second loader call, whose result nobody uses. If the probe
// returns first, the load is cancelled and its readers start over. A load that is merely slow goes on.

// probeIfOverdue starts the probe of the load that a slot is about to wait for, if one is due.
func (r *read) probeIfOverdue(s *slot) {
	deadline, limited := r.ctx.Deadline()
	if !limited || r.plan.lease != toFill || !r.plan.loads() || r.plan.Nested {
		return
	}
	cancelLoad := r.demand.TakeOverdue(s.Hash, r.plan.timeUntil(deadline))
	if cancelLoad == nil || r.borrow().Scoped() {
		return
	}
	key, origin := s.flight.Data.key, reqctx.Batch{r.borrow()}
	r.spawn(func(ctx context.Context) {
		_, err := r.FromSource(r.caller.untilLeft(ctx), origin, key, r.plan.caller)
		if errs.Failure(err) == nil {
			cancelLoad()
		}
	})
}
