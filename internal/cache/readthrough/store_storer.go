package readthrough

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/cache/predict"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A storeEnv is what the storers of one cache use and share.
type storeEnv struct {
	*Spec
	*Notes
	L1         *entryCache
	L1Only     *localcache.Shard // the node's shard for results that Redis has not stored: see outage.go
	Board      *Board
	Redis      storeRedis
	Leases     Leases
	Holders    leaseMaker
	Tombstones Tombstones
	Pushes     interface{ ArriveAtOnce(full string) bool } // see node.Pushes
	Bus        interface{ BusClosed() bool }               // see peers.Link; only for a client without Redis
	Predictor  *predict.MissPredictor
	Slots      *loadcall.Limiter

	Invalidate func(full string, cause localcache.Cause)            // evicts a key from all that the node caches
	Survive    func(do func())                                      // runs do in the background, and logs its panic
	Panicked   func(function string, ending *usercode.Ending) error // makes a PanicError

	leasingCalls atomic.Int64 // the admitted loader calls that still wait for their leases: see skipsSlowLease
}

// storeRedis is the part of l2.Store that a Storer uses.
type storeRedis interface {
	AllowWrites(prefix, key string) error
	Announce(ctx context.Context, keys []string) error
	AwaitDeletes(ctx context.Context, keys ...string) []error
	QueueDelete(key string) (queued bool)
}

// Leases is the part of l2.Leases that a Storer uses.
type Leases interface {
	TakeLeases(ctx context.Context, leases []l2.Lease, ttl time.Duration)
	Release(ctx context.Context, key, lease string, over *l2.Reply)
	Replace(ctx context.Context, key, expected string, data []byte, ttl time.Duration) (replaced bool, err error)
	ReplaceDue(ctx context.Context, key, expected string, data []byte, ttl, left time.Duration) (bool, error)
	ReplaceMany(ctx context.Context, replacements []l2.Replacement)
	CreateEach(ctx context.Context, values []l2.Replacement)
}

// leaseMaker is the part of l2.Holders that a Storer uses.
type leaseMaker interface {
	NewLease(prefix string, keys int, ttl time.Duration, traceParent string) string
}

// Tombstones is the part of l2.Tombstones that a Storer uses.
type Tombstones interface {
	WithinLag(ctx context.Context, keys []string, leaseTTL time.Duration) []bool
}

// A Storer locks the loads of one read and stores their results, as the read's strategy says.
type Storer struct {
	*storeEnv
	plan     *plan
	strategy *strategy
	caller   *loan
	fetcher  *Fetcher
}

// newStorer returns the Storer of a read. pl has the rules of s.
func newStorer(env *storeEnv, pl *plan, s *strategy, caller *loan, fetcher *Fetcher) Storer {
	return Storer{storeEnv: env, plan: pl, strategy: s, caller: caller, fetcher: fetcher}
}

// locks reports whether acquire asks Redis for a lease or a lock, which an attempt may not get.
func (st *Storer) locks() bool { return st.strategy.locks }

// acquire takes the right to load among all nodes.
func (st *Storer) acquire(ctx context.Context, attempts []*attempt) {
	st.strategy.acquire(st, ctx, attempts)
}

// beginLoad records that the loader is about to be called. It sees every write that was acknowledged before now.
func (st *Storer) beginLoad(attempts []*attempt) {
	began, validAt := localcache.Now(), st.Board.clock.Add(1)
	waitsForRedis := slices.ContainsFunc(attempts, (*attempt).boundForRedis)
	for _, a := range attempts {
		a.began, a.validAt, a.start = began, validAt, st.ServerStart(a.key)
		if a.noLeaseReason != nil { // [outages, NoMarkers]
			st.beginUnleased(a, waitsForRedis)
		} else if a.leased() && st.plan.rules.shared() {
			st.Board.flights.MarkFollower(&a.Flight)
		}
	}
}

// usefulUntil returns until when the result of a load that begins now could serve later readers, or 0 if it cannot.
func (st *Storer) usefulUntil(a *attempt) localcache.Instant {
	return st.strategy.usefulUntil(st, a)
}

// prepareResult encodes and measures a loaded result. Call it before a reader gets that result.
func (st *Storer) prepareResult(a *attempt) {
	a.encoded = st.encode(a)
	st.measureLoaded(a)
}

// store puts the prepared results where they belong, and leaves no lease or lock behind.
func (st *Storer) store(ctx context.Context, attempts []*attempt) {
	st.strategy.store(st, ctx, attempts)
}

// unlock gives up the leases and locks that remain. It works after ctx has ended, and may be called more than once.
func (st *Storer) unlock(ctx context.Context, attempts []*attempt) {
	st.strategy.release(st, ctx, attempts)
}

// share passes a load's result to the flights that wait for its claim.
func (st *Storer) share(a *attempt) {
	if !st.plan.rules.shared() || errors.Is(a.outcome.err, errs.ErrLoadCycle) {
		return
	}
	shared := &a.claim.Result
	shared.outcome, shared.validAt, shared.unleased = a.outcome, a.validAt, a.noLeaseReason != nil
	if st.NoRedis && a.outcome.err == nil {
		shared.expires = localcache.Now().Add(st.Expiry.MaxRemote(a.encoded.entry, 0))
	}
}
