package rueidisclient

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A replyFlight is one DoCache on its way to Redis, shared by the readers that arrive meanwhile.
type replyFlight struct {
	inflight.Flight
	flightResult
}

// flightResult is written by the flight's leader, the reader that sends the command. The other readers may read miss at
// once, and the other fields after the flight has ended.
type flightResult struct {
	miss     *dropin.Miss
	message  rueidis.RedisMessage
	err      error
	answered bool // false if the leader gave up, so that the other readers must start over
}

// joinOrLead lets a cacheable read share a running flight of the same command, and reports whether it does. Otherwise
// the read starts its own miss.
func (r *Client) joinOrLead(read *remoteRead, q *dropin.Query) (joined bool) {
	key := read.key()
	r.replies.CountMiss(read.parts)
	name := r.replies.FlightName(read.parts, read.at)
	begin := func(f *replyFlight) { f.miss = r.replies.Begin(read.parts, read.at, key, read.ttl) }
	s := r.servers.Of("", key)
	if dropin.TTLUnit(read.parts) == 0 {
		f, leads := inflight.Join(&r.flights, name, inflight.Reader{From: s, NotBefore: q.NotBefore}, begin)
		if leads {
			read.flight, read.miss, read.checksRole = f, f.miss, !f.Confirmed
			return false
		}
		if !r.replies.Overtaken(f.miss) {
			r.replies.CountCoalesced()
			read.flight = f
			return true
		}
	}
	read.miss = r.replies.Begin(read.parts, read.at, key, read.ttl)
	read.checksRole = watermarkTooOld(s, q)
	return false
}

// watermarkTooOld reports whether the invalidations from s lag by more than the read's staleness bound.
func watermarkTooOld(s *servers.Server, q *dropin.Query) bool { return s.Shard.AsOf() < q.NotBefore }

// finish wakes the readers that share a read's round trip (its flight), and ends the read's miss. A second call does
// nothing. If the flight is not marked as answered, those readers start over.
func (r *Client) finish(read *remoteRead) {
	if read.flight != nil {
		r.flights.Publish(&read.flight.Flight, func() {})
	}
	if read.miss != nil {
		// End the miss last. Until the flight is removed, a joining reader asks Overtaken whether the program has seen
		// newer data than this reply, and only a running miss records that.
		r.replies.End(read.miss)
	}
}

// follow waits for the flight that a read has joined, and returns the flight's result.
func (r *Client) follow(ctx context.Context, read remoteRead, q *dropin.Query) rueidis.RedisResult {
	f := read.flight
	if done := r.flights.Done(&f.Flight); done != nil {
		if err := background.Wait(ctx, done); err != nil {
			return rueidis.NewErrorResult(ctx.Err())
		}
	}
	if f.answered {
		return rueidis.NewResult(f.message, f.err)
	}
	return r.read(ctx, read.parts, read.at, read.ttl, q) // the flight's leader gave up, so start over
}
