package flight

import (
	"slices"
	"sync/atomic"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
)

// A Flight is the fetch and, if needed, the load of one key. One goroutine at a time drives it, and only that goroutine
// uses its fields. The exceptions are constant, atomic, or say so.
//
// An ended flight must not keep the flights of other reads alive. Under unbroken traffic, each flight would otherwise
// hold an earlier one, and the chain would never be collected. So each pointer to a flight, a status or a claim says
// when it is cleared, or why the chain ends there.
type Flight struct {
	fetch.Fetch
	loadcall.Waiter

	Span      trace.SpanContext // constant; the leader's
	Status    miss.Status       // any goroutine may use it
	Published miss.Outcome      // readers may use it once the flight has ended

	// The wait for a worker: see queue.go.
	queued    atomic.Bool // the goroutine that clears the flag drives the flight
	Stealable bool        // constant; see steal.go

	// The wait for other loads: see lease_wait.go and share.go.
	beganAt  uint64 // Board.Clock at the start; only later loads may answer the flight
	waited   bool   // the flight has waited for another load or a lease
	followed bool   // the flight has waited for a load on any node, not only for a write or after a failed SET NX

	// Both may be nil, and cleanUp clears them.
	awaited     atomic.Pointer[miss.Claim] // the last load of this process that the flight waited for
	leaseHolder atomic.Pointer[miss.Claim] // the load of this process whose lease a fetch has found since beganAt

	// Each field below belongs to one feature, and is zero without it.
	original   *miss.Status      // hedge.go; constant; the status of the delayed flight, which is no hedged flight
	short      miss.ShortHedge   // hedge.go; constant
	supersedes *miss.StoredValue // share.go; with NoMarkers, the stored value that the load replaces
}

// A fetchRoom keeps the list of a usual batch's fetches on the stack.
type fetchRoom [32]*fetch.Fetch

// fetchesOf returns the flights' fetches. It allocates only if they do not fit into the room.
func (r *fetchRoom) fetchesOf(flights []*Flight) []*fetch.Fetch {
	fetches := slices.Grow(r[:0], len(flights))[:len(flights)]
	for i, f := range flights {
		fetches[i] = &f.Fetch
	}
	return fetches
}

// end gives the outcome to the flight's readers. It reports false if the flight had already ended.
func (d *Driver) end(f *Flight, o miss.Outcome) bool {
	defer d.cleanUp(f)
	return d.Board.Flights.Publish(&f.Flight, func() { f.Published = o })
}

// cleanUp releases what an ended flight holds. It may be called more than once, also while another goroutine still
// drives the flight. That goroutine must then call it again.
func (d *Driver) cleanUp(f *Flight) {
	f.unlink()
	d.fetcher.EndRegistration(&f.Fetch)
	d.Board.LateLeases.End(f.short, f.Published.Err)
	d.fetcher.ReleaseLastGood(&f.Fetch)
}

// unlink clears the pointers from an ended flight to other loads.
func (f *Flight) unlink() {
	f.awaited.Store(nil)
	f.leaseHolder.Store(nil)
	f.Unblock()
	f.Status.End()
}

func (d *Driver) fail(flights []*Flight, err error) {
	for _, f := range flights {
		d.end(f, miss.Outcome{Err: err})
	}
}

// guarded runs a step that drives flights. If the user's code panics or exits the goroutine, the flights fail with a
// PanicError, so that their readers do not wait forever.
func (d *Driver) guarded(flights []*Flight, run func()) {
	usercode.Catch(run, func(ending *usercode.Ending) { d.fail(flights, d.Panicked("a callback", ending)) })
}

// Abandon ends a flight whose only reader has stopped waiting.
func (d *Driver) Abandon(f *Flight, err error) { d.end(f, miss.Outcome{Err: err}) }
