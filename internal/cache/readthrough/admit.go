package readthrough

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// errDeclined ends a flight that was dropped from a queue, or whose result was discarded. Readers that still want it
// start over.
var errDeclined = fmt.Errorf("nearcache: the load was dropped, because its caller has left: %w", context.DeadlineExceeded)

// admit waits for a slot for one loader call, before any lease is taken. It returns the flights that are left for that call.
func (r *read) admit(ctx context.Context, flights []*flight) ([]*flight, *inflight.Ticket) {
	if r.Limiter.Max == 0 || r.loadsOnConnection() { // a call that holds a slot may need that connection or its locks
		return flights, nil
	}
	watch := r.loads.Watch(lists.Map(flights, r.claimKey))
	defer watch.Stop()
	flights = lists.Filter(r.leaveToOthers(flights, watch), func(f *flight) bool { return !r.skipLoad(ctx, f) })
	if len(flights) == 0 {
		return nil, nil
	}
	ticket, began := r.Limiter.Request(r.plan.priority), time.Now()
	flights, err := r.awaitSlot(ctx, ticket, flights, watch)
	r.Node.Telemetry.LoadQueueWait(ctx, r.Keys.Cache, time.Since(began))
	if err != nil {
		ticket.Release()
		r.fail(flights, err)
		return nil, nil
	}
	return flights, ticket
}

type loadWatch = inflight.Watch[sharedResult]

// leaveToOthers lets flights wait for the loads that other flights of their keys have begun, which needs no slot.
// It returns the remaining flights.
func (r *read) leaveToOthers(flights []*flight, watch *loadWatch) (rest []*flight) {
	for _, f := range flights {
		if load := watch.Last(r.claimKey(f)); load != nil && r.plan.lease != noLease {
			r.await(f, load)
		} else {
			rest = append(rest, f)
		}
	}
	return rest
}

// awaitSlot returns the flights that still need the slot. It gives up if nobody wants them any more, and checks that
// when the caller leaves and when the slot is granted.
func (r *read) awaitSlot(
	ctx context.Context, ticket *inflight.Ticket, flights []*flight, watch *loadWatch,
) ([]*flight, error) {
	select {
	case <-ticket.Granted:
		return flights, nil
	default:
	}
	if r.plan.shared && r.plan.priority == inflight.Background {
		return flights, errDeclined // users could join these flights, and would wait behind all others
	}
	if r.plan.lease == toRefresh && r.plan.origin == nil {
		return flights, errDeclined // a reader that already has its value would wait
	}
	for leader, granted := r.borrow().CallerDone(), false; !granted && len(flights) > 0; {
		select {
		case <-ticket.Granted:
			granted = true
		case <-watch.Claimed:
		case <-ctx.Done():
			return flights, background.Cause(ctx)
		case <-leader:
			leader = nil
		}
		flights = r.leaveToOthers(flights, watch)
		if r.abandoned() && !slices.ContainsFunc(flights, r.awaited) {
			return flights, errDeclined
		}
	}
	return flights, nil
}
