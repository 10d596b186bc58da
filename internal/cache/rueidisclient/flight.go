package rueidisclient

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
)

// A replyFlight is one DoCache on its way to Redis, shared by the readers that arrive meanwhile.
type replyFlight = inflight.Flight[flightResult]

// flightResult is written by the flight's leader. The others read miss at once, and the rest after the flight has ended.
type flightResult struct {
	miss     *dropin.Miss
	message  rueidis.RedisMessage
	err      error
	answered bool // the message or the error also holds for the other readers
}

// join gives a cacheable read its miss, and the flight that it leads. Or it returns the flight to wait for.
func (r *Client) join(w *wanted, q *dropin.Query) (running *replyFlight) {
	key := w.parts[w.at]
	r.replies.CountMiss(w.parts)
	name := r.replies.FlightName(w.parts, w.at)
	begin := func(result *flightResult) { result.miss = r.replies.Begin(w.parts, w.at, key, w.ttl) }
	s := r.config.Servers.Of("", key)
	if cmdinfo.TTLUnit(w.parts) == 0 {
		f, leads := r.flights.Join(name, s, q.NotBefore, begin)
		if leads {
			w.flight, w.miss, w.unsure = f, f.Data.miss, !f.Confirmed
			return nil
		}
		if !r.replies.Overtaken(f.Data.miss) {
			r.replies.CountCoalesced()
			return f
		}
	}
	w.miss, w.unsure = r.replies.Begin(w.parts, w.at, key, w.ttl), s.Shard.AsOf() < q.NotBefore
	return nil
}

// finish ends the flight and the miss of a read, unless they have ended. If the flight is not marked as answered, its other readers start over.
func (r *Client) finish(w *wanted) {
	if w.flight != nil {
		r.flights.Publish(w.flight, "", func(*flightResult) {})
		r.flights.Remove(w.flight)
	}
	if w.miss != nil {
		r.replies.End(w.miss) // last, so that overtaken is right for every reader who can join
	}
}

// follow waits for another read's flight.
func (r *Client) follow(ctx context.Context, w wanted, q *dropin.Query) rueidis.RedisResult {
	f := w.flight
	if done := r.flights.Done(f); done != nil && background.Wait(ctx, done) != nil {
		return rueidis.NewErrorResult(ctx.Err())
	}
	if f.Data.answered {
		return rueidis.NewResult(f.Data.message, f.Data.err)
	}
	return r.read(ctx, w.parts, w.at, w.ttl, q) // its leader has left
}
