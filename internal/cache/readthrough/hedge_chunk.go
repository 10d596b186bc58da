package readthrough

import (
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/flight"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reader cannot hedge until it has sent the last chunk of its batch. So it sends the rest at once if Redis is slow.

// patience is how long a reader with a late chunk still waits for Redis: half its remaining time. The other half is for
// a hedged load.
func (r *read) patience() time.Duration { return r.plan.Schedule.Deadline.Sub(localcache.Now()) / 2 }

// lacksTimeFor reports whether the remaining chunks would exceed the reader's patience, if each of them is late too.
func (r *read) lacksTimeFor(rest []keyRead, keysPerChunk int) bool {
	keys := 0
	for i := range rest {
		if !rest[i].answered {
			keys++
		}
	}
	chunks := (keys + keysPerChunk - 1) / keysPerChunk
	return time.Duration(chunks)*r.p.HedgeDelay() > r.patience()
}

// sendRest sends all remaining keys at once. These
// keys have already waited for a late chunk, so they count as late within the reader's patience.
func (r *read) sendRest(rest []keyRead) {
	flights, _ := r.nextChunk(rest, len(rest))
	if len(flights) == 0 {
		return
	}
	flight.Backdate(flights, max(r.p.HedgeDelay()-r.patience(), 0))
	// One fetch would send its round trips one after the other, and so take longer than late chunks, which overlap.
	keysPerFetch := max(r.chunkSize(rest), 1+(len(flights)-1)/background.MaxParallel)
	for some := range slices.Chunk(flights, keysPerFetch) {
		r.driver.DriveAside(some, nil)
	}
}
