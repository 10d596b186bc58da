package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// Redis stores nothing for an absent item, a failed load or an oversized value. Readers that waited for such a load would each
// load again, one after another. Two rules bound a read's wait to about two loads:
//
//   - In a process, a load answers every flight that began before its result was valid.
//   - In the fleet, a flight waits for one lease of another node. If it then meets another one, it loads without a lease.
//     An update needs the lease, so it takes that one over, as any write would end it.

// A sharedResult is what a load leaves for the flights that waited for it.
type sharedResult struct {
	outcome outcome

	// validAt orders the result among the flights: see Pipeline.clock. A result is valid when the loader is called. If its lease
	// still stands at the end, the key was not written meanwhile, so the result is also valid then. 0 answers no flight.
	validAt uint64

	// expires is when the TTL of a value ends, or 0. Only a client without Redis needs it: there, readers go on joining a flight that
	// waits for a slot, however long ago the load ended.
	expires localcache.Instant

	leaseless bool
	created   *creation // what a load without a lease has stored, or nil

	status *status // of the flight that loads; set from the start
}

type claim = inflight.Load[sharedResult]

// takeShared ends a flight with the result of the load that it waited for, if that load has ended and answers it.
func (r *read) takeShared(f *flight) bool {
	fs := &f.Data
	if fs.awaited == nil || r.plan.lease != toFill || !r.plan.loads() {
		return false
	}
	select {
	case <-fs.awaited.Done:
	default:
		return false
	}
	result := &fs.awaited.Result
	if fs.beganAt >= result.validAt || result.expires != 0 && localcache.Now() >= result.expires {
		if result.leaseless {
			fs.leases.exhaust()
		}
		return false
	}
	r.end(f, result.outcome)
	return true
}
