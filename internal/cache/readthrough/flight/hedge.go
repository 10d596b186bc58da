package flight

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
)

// Delayed is a flight that needs a hedged load.
type Delayed struct {
	Flight *Flight
	Short  miss.ShortHedge // zero for an ordinary hedged load
}

// Hedge queues a hedged load beside each of count delayed flights, and returns the new flights. beganAt is the
// Board.Clock when their reader began.
func (d *Driver) Hedge(count int, delayed func(i int) Delayed, beganAt uint64) []*Flight {
	flights, memory := make([]*Flight, count), make([]Flight, count)
	for i := range count {
		wanted := delayed(i)
		original, f := wanted.Flight, &memory[i]
		f.Span, f.beganAt, f.short = d.Span, beganAt, wanted.Short
		f.original = &original.Status
		f.awaited.Store(original.Status.LastHedge())
		d.fetcher.BeginHedged(&f.Fetch, &original.Fetch)
		flights[i] = f
	}
	d.enqueue(flights)
	return flights
}

// Backdate makes new flights count as having waited for Redis already, so that their readers hedge sooner.
func Backdate(flights []*Flight, waited time.Duration) {
	for _, f := range flights {
		f.Status.Backdate(waited)
	}
}

// ForgetHedge drops the result of a flight's last hedged load, if no reader needs it any more.
func (d *Driver) ForgetHedge(f *Flight) {
	if !d.hasReader(f.Key) {
		f.Status.NoteHedge(nil)
	}
}
