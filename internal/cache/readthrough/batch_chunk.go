package readthrough

import (
	"cmp"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/flight"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// A large batch is fetched in chunks of one round trip each. The flights of a chunk begin just before it is sent, so no
// other reader waits for a key that has not been requested yet.

// startChunks is start for a batch.
func (r *read) startChunks(batch []keyRead) {
	for rest := batch; ; {
		var chunk []*flight.Flight
		chunk, rest = r.nextChunk(rest, 0)
		if len(chunk) == 0 {
			return
		}
		if len(rest) == 0 {
			r.startFetch(chunk)
			return
		}
		late := r.fetchChunk(chunk)
		if send.Expired(r.ctx) {
			failUnanswered(rest, miss.ContextError(r.ctx))
			return
		}
		if late && r.lacksTimeFor(rest, len(chunk)) { // see hedge_chunk.go
			r.sendRest(rest)
			return
		}
	}
}

// nextChunk gives flights to the first keys, until the read leads limit flights. A limit of 0 means as many as fit into
// one round trip. nextChunk returns those flights, and the keys that it has not reached.
func (r *read) nextChunk(keys []keyRead, limit int) (led []*flight.Flight, rest []keyRead) {
	for i := range keys {
		s := &keys[i]
		if s.answered {
			continue
		}
		r.joinOrLead(s)
		if !s.leads {
			continue
		}
		if led == nil {
			limit = cmp.Or(limit, r.chunkSize(keys[i:]))
			led = make([]*flight.Flight, 0, limit)
		}
		led = append(led, s.flight)
		if len(led) == limit {
			return led, keys[i+1:]
		}
	}
	return led, nil
}

// chunkSize returns how many of the keys one chunk takes. A read that shares no flights needs only one chunk.
func (r *read) chunkSize(keys []keyRead) int {
	if len(keys) == 1 || !r.plan.Rules.Shared() {
		return len(keys)
	}
	return min(len(keys), r.p.Node.Remote.BatchKeys(r.p.Keys.Prefix, keys[0].Key, &r.p.board.ItemSize))
}

// fetchChunk is startFetch for a chunk that others follow. It waits for the fetch, so that a batch does not send all
// its chunks at once. It stops waiting when the reader must act, and reports whether that is because a hedged load is
// due.
func (r *read) fetchChunk(flights []*flight.Flight) (late bool) {
	now := localcache.Now()
	if !r.mayActDuringFetch(now) {
		r.driver.Drive(r.ctx, flights)
		return false
	}
	done := make(chan struct{})
	r.driver.DriveAside(flights, done)
	times := &r.plan.Schedule
	acts := miss.Earlier(cmp.Or(times.Check, times.FallBack), times.Half)
	hedges := acts == times.Half
	if hedges {
		acts = max(acts, now.Add(r.p.HedgeDelay()))
	}
	select {
	case <-done:
	case <-r.ctx.Done():
	case <-miss.TimerAt(acts):
		return hedges
	}
	return false
}

func failUnanswered(keys []keyRead, err error) {
	for i := range keys {
		if s := &keys[i]; !s.answered {
			s.setAnswer(Result{Err: err})
		}
	}
}
