package fetch

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/predict"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// An Env is what the fetchers of one cache use.
type Env struct {
	*miss.Spec
	*miss.Notes
	L1            *entries.Cache
	Board         *miss.Board
	Redis         Redis
	Registrations interface{ End(key string) }  // see l2.Registrations
	LoaderInfo    interface{ HasLoader() bool } // see node.LoaderInfo
	Predictor     *predict.MissPredictor
	Slots         *loadcall.Limiter
	Unavailable   func(cache string, cause error) error // makes the error of a read that Redis has not answered
}

// Redis is the part of l2.Store that a Fetcher uses.
type Redis interface {
	FetchFor(ctx context.Context, from *servers.Server, key string) l2.Reply
	FetchManyFrom(ctx context.Context, keys []string, from []*servers.Server, batch l2.BatchRead) []l2.Reply
	FetchTTLs(ctx context.Context, keys []string, from []*servers.Server, replies []l2.Reply)
	RefuseOtherTypes(ctx context.Context, keys []string, replies []l2.Reply) error
	Healthy(*servers.Server) bool
}

// A Fetcher makes the fetches of one read.
type Fetcher struct {
	*Env
	plan     *miss.Plan
	caller   *miss.Loan
	timeouts send.Timeouts
}

// New returns the Fetcher of a read.
func New(env *Env, pl *miss.Plan, caller *miss.Loan) Fetcher {
	return Fetcher{Env: env, plan: pl, caller: caller}
}

// Fetch asks Redis for the keys of new flights. It reports false if it has sent nothing, because the keys were just
// deleted. Their next step is then TakeLease.
func (fr *Fetcher) Fetch(ctx context.Context, fetches []*Fetch) (replied bool) {
	if fr.skipFetch(fetches) {
		return false
	}
	ctx = fr.limitFetch(ctx)
	ctx = fr.withRegistration(ctx, fetches, false) // [RequireKeyTracking]
	fr.Send(ctx, fetches, !fr.plan.Batch)          // GET and PTTL
	return true
}

// Resolve decodes a reply, caches its item, and returns the flight's next step. The outcome is valid if that step
// is Finish. followed means that the flight has waited for a load.
func (fr *Fetcher) Resolve(ctx context.Context, f *Fetch, followed bool) (Step, miss.Outcome) {
	o := fr.Interpret(ctx, f, followed)
	fr.compareReply(f)
	switch f.Step {
	case Finish:
		fr.measureFetched(f, &o)
		fr.cacheFetched(f, o)
		fr.dropReplaced(f)
	case FetchAgain:
		f.From = fr.Owner(f.ItemKey)
	default:
		fr.dropReplaced(f)
	}
	return f.Step, o
}

// Repeat sends the fetches whose step is FetchAgain.
func (fr *Fetcher) Repeat(ctx context.Context, fetches []*Fetch) {
	fr.Send(fr.withRegistration(ctx, fetches, false), fetches, len(fetches) == 1)
}

// TurnToPrimary prepares the fetch that follows a wait. It reports whether the flight has got a new token, and so
// counts as begun now.
func (fr *Fetcher) TurnToPrimary(f *Fetch) (renewed bool) {
	f.From, f.Skipped = fr.Owner(f.ItemKey), NotSkipped
	return fr.renewToken(f)
}

// FetchAfterWait sends the fetch that TurnToPrimary has prepared.
func (fr *Fetcher) FetchAfterWait(ctx context.Context, f *Fetch) {
	fetches := []*Fetch{f}
	ctx = fr.withRegistration(ctx, fetches, true)
	fr.Send(ctx, fetches, true)
	// A flight may go on waiting for a lease without passing Resolve, which compares all other replies.
	if f.Reply.State == l2.Leased && !fr.Board.Flights.Found(&f.Flight, inflight.Unknown()) {
		fr.Send(ctx, fetches, true)
	}
}

// renewToken gives a flight a new token, if an invalidation has ended the old one during a wait. The
// flight then counts as begun now, which makes the results of earlier loads too old for it. So renewToken does nothing
// while a load of this process, or that load's result in L1, may still answer the flight.
func (fr *Fetcher) renewToken(f *Fetch) (renewed bool) {
	lostToken := fr.plan.Rules.Shared() && !fr.NoRedis && !f.Token.Current() && f.Token.Of(f.From.Shard)
	if !lostToken || fr.Board.Loads.Running(f.Key) != nil {
		return false
	}
	if _, held := fr.L1.View.FilledAt(f.Key); held || !fr.Board.Flights.Renew(&f.Flight, f.From) {
		return false
	}
	f.MaxTTL = fr.L1.MaxLocalTTL(f.From)
	return true
}
