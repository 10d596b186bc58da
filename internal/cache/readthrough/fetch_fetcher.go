package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/cache/predict"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A fetchEnv is what the fetchers of one cache use.
type fetchEnv struct {
	*Spec
	*Notes
	L1            *entryCache
	Board         *Board
	Redis         fetchRedis
	Registrations interface{ End(key string) }  // see l2.Registrations
	LoaderInfo    interface{ HasLoader() bool } // see node.LoaderInfo
	Predictor     *predict.MissPredictor
	Slots         *loadcall.Limiter
	Unavailable   func(cache string, cause error) error // makes the error of a read that Redis has not answered
}

// fetchRedis is the part of l2.Store that a Fetcher uses.
type fetchRedis interface {
	FetchFor(ctx context.Context, from *servers.Server, key string) l2.Reply
	FetchManyFrom(ctx context.Context, keys []string, from []*servers.Server, batch l2.BatchRead) []l2.Reply
	FetchTTLs(ctx context.Context, keys []string, from []*servers.Server, replies []l2.Reply)
	RefuseOtherTypes(ctx context.Context, keys []string, replies []l2.Reply) error
	Healthy(*servers.Server) bool
}

// A Fetcher makes the fetches of one read.
type Fetcher struct {
	*fetchEnv
	plan     *plan
	caller   *loan
	timeouts send.Timeouts
}

// newFetcher returns the Fetcher of a read.
func newFetcher(env *fetchEnv, pl *plan, caller *loan) Fetcher {
	return Fetcher{fetchEnv: env, plan: pl, caller: caller}
}

// firstFetch asks Redis for the keys of new flights. It reports false if it has sent nothing, because the keys were just
// deleted. Their next step is then takeLease.
func (fr *Fetcher) firstFetch(ctx context.Context, fetches []*Fetch) (replied bool) {
	if fr.skipFetch(fetches) {
		return false
	}
	ctx = fr.limitFetch(ctx)
	ctx = fr.withRegistration(ctx, fetches, false) // [RequireKeyTracking]
	fr.sendFetch(ctx, fetches, !fr.plan.batch)     // GET and PTTL
	return true
}

// resolveFetch decodes a reply, caches its item, and returns the flight's next step. The outcome is valid if that step
// is finish. followed means that the flight has waited for a load.
func (fr *Fetcher) resolveFetch(ctx context.Context, f *Fetch, followed bool) (step, outcome) {
	o := fr.interpret(ctx, f, followed)
	fr.compareReply(f)
	switch f.step {
	case finish:
		fr.measureFetched(f, &o)
		fr.cacheFetched(f, o)
		fr.dropReplaced(f)
	case fetchAgain:
		f.from = fr.owner(f.key)
	default:
		fr.dropReplaced(f)
	}
	return f.step, o
}

// repeatFetch sends the fetches whose step is fetchAgain.
func (fr *Fetcher) repeatFetch(ctx context.Context, fetches []*Fetch) {
	fr.sendFetch(fr.withRegistration(ctx, fetches, false), fetches, len(fetches) == 1)
}

// turnToPrimary prepares the fetch that follows a wait. It reports whether the flight has got a new token, and so
// counts as begun now.
func (fr *Fetcher) turnToPrimary(f *Fetch) (renewed bool) {
	f.from, f.skipped = fr.owner(f.key), notSkipped
	return fr.renewToken(f)
}

// fetchAfterWait sends the fetch that turnToPrimary has prepared.
func (fr *Fetcher) fetchAfterWait(ctx context.Context, f *Fetch) {
	fetches := []*Fetch{f}
	ctx = fr.withRegistration(ctx, fetches, true)
	fr.sendFetch(ctx, fetches, true)
	// A flight may go on waiting for a lease without passing resolveFetch, which compares all other replies.
	if f.reply.State == l2.Leased && !fr.Board.flights.Found(&f.Flight, inflight.Unknown()) {
		fr.sendFetch(ctx, fetches, true)
	}
}

// renewToken gives a flight a new token, if an invalidation has ended the old one during a wait. The
// flight then counts as begun now, which makes the results of earlier loads too old for it. So renewToken does nothing
// while a load of this process, or that load's result in L1, may still answer the flight.
func (fr *Fetcher) renewToken(f *Fetch) (renewed bool) {
	lostToken := fr.plan.rules.shared() && !fr.NoRedis && !f.Token.Current() && f.Token.Of(f.from.Shard)
	if !lostToken || fr.Board.loads.Running(f.Key) != nil {
		return false
	}
	if _, held := fr.L1.View.FilledAt(f.Key); held || !fr.Board.flights.Renew(&f.Flight, f.from) {
		return false
	}
	f.maxTTL = fr.L1.maxLocalTTL(f.from)
	return true
}
