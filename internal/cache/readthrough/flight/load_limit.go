package flight

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/localcache"
)

// admit waits for a slot of MaxConcurrentLoads for one loader call. It runs before any lease is taken, so that other
// nodes do not wait for this node's queue. It returns the flights that still need the call.
func (d *Driver) admit(ctx context.Context, flights []*Flight) ([]*Flight, *loadcall.Ticket) {
	// A load in the reader's transaction takes no slot. The loaders that hold the slots may be waiting for that
	// transaction's connection or row locks, which would be a deadlock.
	if d.Runner.Slots.Max == 0 || d.LoadsOnConnection() {
		return flights, nil
	}
	if ctx.Err() == nil { // otherwise each wait would end at once, and bring its flight back here
		flights = d.followRunningLoads(flights, d.Board.Loads.Running)
	}
	flights = slices.DeleteFunc(flights, func(f *Flight) bool { return d.skipLoad(ctx, f) })
	if len(flights) == 0 {
		return nil, nil
	}
	ticket := d.Runner.Slots.Request(d.plan.Priority)
	began := time.Now()
	flights, err := d.awaitSlot(ctx, ticket, flights)
	d.Telemetry.LoadQueueWait(ctx, d.Keys.Cache, time.Since(began))
	if err != nil {
		d.releaseSlot(ticket)
		d.fail(flights, err)
		return nil, nil
	}
	return flights, ticket
}

// releaseSlot releases a ticket, which may be nil. It first reports a caller that has given up, because
// loadcall.ReaderCounts does not know the readers of unshared loads. One that fail-safe has answered does not count.
func (d *Driver) releaseSlot(ticket *loadcall.Ticket) {
	awaited := d.plan.Priority != loadcall.Background && !d.caller.answeredEarly.Load()
	if ticket.Waited() && awaited && d.Borrow().GaveUp() {
		ticket.Lose()
	}
	ticket.Release()
}

// followRunningLoads finds the flights whose key another flight has begun to load. They wait for that load, and need no
// slot of MaxConcurrentLoads. followRunningLoads returns the remaining flights in a new slice.
func (d *Driver) followRunningLoads(flights []*Flight, loadOf func(localcache.Key) *miss.Claim) []*Flight {
	rest := make([]*Flight, 0, len(flights))
	var waits []loadWait
	for _, f := range flights {
		if load := loadOf(d.claimKey(f)); load != nil && !d.plan.Rules.Private() {
			waits = append(waits, loadWait{f, load})
		} else {
			rest = append(rest, f)
		}
	}
	d.awaitLoads(waits)
	return rest
}

// awaitSlot waits for a slot of MaxConcurrentLoads, and returns the flights that still need it. It gives up as soon as
// the read is abandoned, and no other reader waits for them.
func (d *Driver) awaitSlot(ctx context.Context, ticket *loadcall.Ticket, flights []*Flight) ([]*Flight, error) {
	select {
	case <-ticket.Granted:
		return flights, nil
	default:
	}
	if d.plan.Rules.Shared() && d.plan.Priority == loadcall.Background {
		// Give up, or a user who joins this background read would wait at its low priority.
		return flights, miss.ErrDropped
	}
	if d.plan.Rules.Loading == miss.ForRefresh && d.plan.Origin == nil {
		return flights, miss.ErrDropped // the refresh would block a reader that already has its value
	}
	ticket.Follow(&d.Runner.Readers, d.sharedKeys(flights), d.plan.Call)
	watch := d.Board.Loads.Watch(lists.Map(flights, d.claimKey))
	defer watch.Stop()
	flights = d.followRunningLoads(flights, watch.Last)
	// This read may have stolen a flight from a reader in a transaction, who must not wait for the slot.
	for _, f := range flights {
		f.Status.Set(miss.Progress{State: miss.Queued, Loader: d.plan.Reader})
	}
	var deserted <-chan struct{}
	for leader, granted := d.Borrow().CallerDone(), false; !granted && len(flights) > 0; {
		select {
		case <-ticket.Granted:
			granted = true
		case <-watch.Claimed:
		case <-deserted:
		case <-ctx.Done():
			return flights, background.Cause(ctx)
		case <-leader:
			leader = nil
		}
		flights = d.followRunningLoads(flights, watch.Last)
		if !d.abandoned() {
			continue
		}
		deserted = d.watchReaders(flights)
		if deserted == nil {
			return flights, miss.ErrDropped
		}
	}
	return flights, nil
}

// sharedKeys returns the keys whose other readers get the results of some flights.
func (d *Driver) sharedKeys(flights []*Flight) []localcache.Key {
	if !d.plan.Rules.Shared() {
		return nil
	}
	return lists.Map(flights, func(f *Flight) localcache.Key { return f.Key })
}

// watchReaders picks a flight that has readers, and returns a channel that is closed when they have left. It returns
// nil if no flight has a reader.
func (d *Driver) watchReaders(flights []*Flight) <-chan struct{} {
	for _, f := range flights {
		if deserted := d.Runner.Readers.Deserted(f.Key); deserted != nil {
			return deserted
		}
	}
	return nil
}

// keepsOwnPriority reports whether the read joins no flight, and lets no other read steal its flights. It still shares
// running loads. With MaxConcurrentLoads, a loader's read must load with its own priority, Nested, or it can deadlock:
//
//  1. The loader of A holds the last slot, and reads B.
//  2. That read joins a user's flight of B, which waits for a slot.
//  3. No slot becomes free, because the loader of A waits for B.
func (d *Driver) keepsOwnPriority() bool { return d.plan.Nested && d.Runner.Slots.Max > 0 }
