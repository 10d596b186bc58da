package readthrough

import "time"

// A delayedFlight is a flight that needs a hedged load.
type delayedFlight struct {
	flight *flight
	short  shortHedge // zero for an ordinary hedged load
}

// hedge queues a hedged load beside each delayed flight, and returns the new flights. beganAt is the Board.clock when
// their reader began.
func (d *Driver) hedge(delayed []delayedFlight, beganAt uint64) []*flight {
	flights, memory := make([]*flight, len(delayed)), make([]flight, len(delayed))
	for i, wanted := range delayed {
		original, f := wanted.flight, &memory[i]
		f.span, f.beganAt, f.short = d.span, beganAt, wanted.short
		f.original = &original.status
		f.awaited.Store(original.status.lastHedge())
		d.fetcher.beginHedged(&f.Fetch, &original.Fetch)
		flights[i] = f
	}
	d.enqueue(flights)
	return flights
}

// backdate makes new flights count as having waited for Redis already, so that their readers hedge sooner.
func backdate(flights []*flight, waited time.Duration) {
	for _, f := range flights {
		f.status.backdate(waited)
	}
}

// forgetHedge drops the result of a flight's last hedged load, if no reader needs it any more.
func (d *Driver) forgetHedge(f *flight) {
	if !d.hasReader(f.Key) {
		f.status.noteHedge(nil)
	}
}
