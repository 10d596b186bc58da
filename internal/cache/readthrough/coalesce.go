package readthrough

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A flight is the fetch and, if needed, the load of one key.
type flight = inflight.Flight[flightState]

// A flightState is the pipeline's state of a flight.
type flightState struct {
	// These never change.
	key        string            // a copy, because the caller may reuse its memory before the flight ends
	span       trace.SpanContext // of the leader
	loaderless bool              // the leader has no loader
	first      *status           // of the flight beside which this is a hedged load, or nil
	stealable  bool              // the load may wait in the leader's queue behind other loader calls

	// These belong to the goroutine that currently drives the flight.
	from          *servers.Server
	beganAt       uint64        // when it took its token: see Pipeline.clock
	maxTTL        time.Duration // in L1
	replaces      bool          // L1 holds an older entry of the key, which a late watermark could make servable again
	reply         l2.Reply      // what Redis held at the last fetch
	step          step          // what follows from the reply
	predictedMiss bool          // Redis was not asked, and the reply is a guess: see leaseWithoutFetch
	knownMiss     bool          // Redis was not asked, because the key was missing a moment ago: see leaseKnownMisses
	entry         expiry.Entry  // of the fetched value: see decode
	bytes         int64         // that the value references: see examine
	clipped       int64         // bytes of capacity that readonly.Clip has hidden from examine
	previous      erased.Value  // the value that a refresh replaces

	waited  bool   // it has waited aside: see await
	awaited *claim // the last load of this process that it waited for
	leases  leaseWait

	supersedes *creation // the value that its load replaces, or nil: see read.supersedes

	// Any goroutine may use these.
	status status
	queued atomic.Bool // the flight waits in a queue; whoever clears this drives it

	registeredAbsent atomic.Bool // see register.go

	lastGood      atomic.Uint64 // the token of fail-safe, until the flight is removed
	inputDeadline atomic.Int64  // until when a derived value may rest on the result; 0 if L1 must not keep it

	outcome outcome // valid once the flight has ended
}

// An outcome is how a flight ended.
type outcome struct {
	value   erased.Value
	absent  bool // the source has no such item; err is an ErrNotFound
	err     error
	reply   *l2.Reply           // what the key holds, if that is what ended the flight
	stale   *inflight.Staleness // the loader has read a stale value
	owner   *reqctx.Request     // to which a failure may be limited: see reqctx.Load.Owner
	foreign reqctx.Foreign      // whether a failure is the end of somebody else's context
	stored  bool                // Redis accepted the loaded value

	withoutTTL bool // a batch reads the TTL after it has published the outcome
	expired    bool // the fetched value has passed its own expiry, so it answers only reads without a loader
	doubtful   bool // err is a timeout that may be a request's or the loader's own
	backedOff  bool // err is the failure that FailSafe.RetryAfter remembers
	wrongType  bool // the key holds no string, which fail-safe must not hide
}

// start gives each open slot a flight, and fetches those that this read leads.
// The flights of one round trip begin just before it is sent, so no other reader waits for a key that has not been requested.
func (r *read) start(batch []keyRead) {
	var led []*flight
	limit, sent := 0, false
	for i := range batch {
		s := &batch[i]
		switch {
		case s.answered:
			continue
		case sent && len(led) == 0 && send.Expired(r.ctx):
			s.setAnswer(Result{Err: expired(r.ctx)})
			continue
		}
		if r.coalesce(s); !s.leads {
			continue
		}
		if len(led) == 0 {
			if limit = len(batch) - i; r.plan.shared && limit > 1 {
				limit = min(limit, r.Node.Remote.BatchKeys(r.Keys.Prefix, s.Key, &r.itemSize))
			}
			led = make([]*flight, 0, limit)
		}
		if led = append(led, s.flight); len(led) == limit {
			r.send(led, i < len(batch)-1)
			led, sent = nil, true
		}
	}
	if len(led) > 0 {
		r.send(led, false)
	}
}

// send fetches flights. If the reader may have to act before the fetch has timed out, it does so on another goroutine,
// and waits only to pace further round trips.
func (r *read) send(flights []*flight, more bool) {
	b, now := &r.plan.budget, localcache.Now()
	if !b.interrupts(now, r.hedgeDelay(), r.Node.RemoteTimeout) {
		r.guarded(flights, func() { r.fetch(r.ctx, flights) })
		return
	}
	r.joinReaders()
	done := make(chan struct{})
	r.detach(flights, func(ctx context.Context) {
		defer close(done)
		r.fetch(ctx, flights)
	})
	if !more {
		return
	}
	acts := earlier(cmp.Or(b.check, b.fallBack), b.half)
	if acts == b.half {
		acts = max(acts, now.Add(r.hedgeDelay()))
	}
	select {
	case <-done:
	case <-r.ctx.Done():
	case <-at(acts):
	}
}

// coalesce joins the running flight of a key if the plan allows it, and otherwise begins one.
func (r *read) coalesce(s *keyRead) {
	// A nested load must keep its priority, or it could wait for the slot of the loader that waits for it. So with a limit, a nested
	// read joins no flight, and no other read takes over its flights. It still shares loads.
	apart, joinBound := r.plan.Nested && r.Limiter.Max > 0, r.plan.NotBefore
	if apart {
		joinBound = localcache.Never
	}
	prepare := func(fs *flightState) {
		fs.key, fs.span, fs.beganAt = strings.Clone(s.Key), r.span, r.clock.Load()
		fs.status.current.since = localcache.Now()
		fs.loaderless, fs.stealable = !r.plan.loads(), r.queue.long && !apart
	}
	name := inflight.Name{Key: s.Hash}
	var from *servers.Server
	if r.plan.shared {
		from = r.Node.Servers.ReaderOf(r.Keys.Prefix, s.Key, r.plan.NotBefore)
		if s.flight, s.leads = r.flights.Join(name, from, joinBound, prepare); !s.leads {
			r.Counts.Coalesced.Add(1)
			return
		}
		filled, held := r.View.FilledAt(s.Hash)
		tooOld := s.Result == localcache.Stale || r.plan.noMarkers && r.holdsUnstored(s.Hash)
		s.flight.Data.replaces = held && (tooOld || filled >= r.plan.Began)
	} else {
		from = cmp.Or(r.plan.refill, r.owner(s.Key))
		f := &flight{Name: name, Confirmed: from.Shard.AsOf() >= r.plan.NotBefore}
		if r.plan.refill != nil {
			// This token loses against a push, and against any reader that asks for the key meanwhile.
			var kept bool
			if f.Token, kept = r.View.Reread(s.Hash, from.Shard); !kept {
				s.answered = true
				return
			}
		}
		prepare(&f.Data)
		s.flight, s.leads = f, true
	}
	fs := &s.flight.Data
	fs.from, fs.maxTTL = from, r.maxLocalTTL(from)
	if r.plan.remembers {
		fs.lastGood.Store(r.FailSafe.Token(s.Hash))
	}
}

// publish gives the outcome to the flight's readers. It reports false if the flight had already ended.
func (p *Pipeline) publish(f *flight, o outcome) bool {
	var content string
	if o.reply != nil && (o.err == nil || o.absent) {
		content = o.reply.Content()
	}
	return p.flights.Publish(f, content, func(fs *flightState) { fs.outcome = o })
}

// end publishes the outcome and removes the flight.
func (p *Pipeline) end(f *flight, o outcome) bool {
	defer p.remove(f)
	return p.publish(f, o)
}

// remove releases what a published flight holds. It may be called more than once.
func (p *Pipeline) remove(f *flight) {
	p.flights.Remove(f)
	p.endRegistration(f)
	if p.FailSafe != nil {
		p.FailSafe.Release(f.Key, f.Data.lastGood.Swap(0))
	}
}

func (p *Pipeline) fail(flights []*flight, err error) {
	for _, f := range flights {
		p.end(f, outcome{err: err})
	}
}

// guarded runs a stage that drives flights. If the user's code panics or exits the goroutine, the flights fail with a PanicError.
func (p *Pipeline) guarded(flights []*flight, stage func()) {
	usercode.Catch(stage, func(ending *usercode.Ending) { p.fail(flights, p.Node.Panicked("a callback", ending)) })
}

// expired is the error of a context for which send.Expired is true. The context itself may not have noticed its deadline yet.
func expired(ctx context.Context) error {
	return cmp.Or(background.Cause(ctx), context.DeadlineExceeded)
}
