package readthrough

import (
	"cmp"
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
	flights = lists.Filter(flights, func(f *flight) bool { // waiting for a running load needs no slot
		running := r.loads.Running(r.claimKey(f))
		if running == nil || r.plan.lease == noLease {
			return !r.skipLoad(ctx, f)
		}
		r.await(f, running)
		return false
	})
	if len(flights) == 0 {
		return nil, nil
	}
	// Another flight of the same key may get its slot first. Its load then answers this one too: see takeShared.
	watches := lists.Map(flights, func(f *flight) func() *claim { return r.loads.Watch(r.claimKey(f)) })
	ticket, began := r.Limiter.Request(r.plan.priority), time.Now()
	err := r.awaitSlot(ctx, ticket, flights)
	for i, stop := range watches {
		flights[i].Data.awaited = cmp.Or(stop(), flights[i].Data.awaited)
	}
	r.Node.Telemetry.LoadQueueWait(ctx, r.Keys.Cache, time.Since(began))
	if err != nil {
		ticket.Release()
		r.fail(flights, err)
		return nil, nil
	}
	return flights, ticket
}

// awaitSlot gives up if nobody wants the flights any more. It checks that when the caller leaves, and when the slot is granted.
func (r *read) awaitSlot(ctx context.Context, ticket *inflight.Ticket, flights []*flight) error {
	select {
	case <-ticket.Granted:
		return nil
	default:
	}
	if r.plan.shared && r.plan.priority == inflight.Background {
		return errDeclined // users could join these flights, and would wait behind all others
	}
	if r.plan.lease == toRefresh && r.plan.origin == nil {
		return errDeclined // a reader that already has its value would wait
	}
	for leader, granted := r.borrow().CallerDone(), false; !granted; {
		select {
		case <-ticket.Granted:
			granted = true
		case <-ctx.Done():
			return background.Cause(ctx)
		case <-leader:
			leader = nil
		}
		if r.deserted() && !slices.ContainsFunc(flights, r.awaited) {
			return errDeclined
		}
	}
	return nil
}
