package readthrough

import (
	"cmp"
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// Flags come from the options of one read, and from the settings that apply to all reads of its cache (Switches).
type Flags uint32

// The first three flags have the values of the root package's Bypass constants, so add new ones after them.
const (
	BypassL1 Flags = 1 << iota
	BypassRedis
	NoStore
	Bounded    // Options.Staleness replaces MaxStaleness, and no outage policy may relax it
	ForWrite   // a writer builds on the result, so BypassRedis, NoStore and FailReads do not apply
	Optional   // nobody waits for the read, so its loads have the lowest priority
	Warming    // a batch returns only once L1 holds its items, including the loaded items
	AnyType    // a batch reports a key of another Redis type as missing, which saves a round trip
	KnownMiss  // Redis held none of the keys a moment ago, so a load needs no fetch before its lease
	Expected   // each key exists or will soon, so per-key tracking may track it even while missing
	nested     // a loader or a Compute makes the read
	Recorded   // the read is an input of a derived value
	Untracked  // Redis sends no invalidations for the cache
	Closed     // the cache is closing
	Sampled    // Hooks.Samplers is not empty
	Subscribed // somebody receives the cache's events
	Watched    // an operator records the node's activity

	Bypass = BypassL1 | BypassRedis | NoStore

	skipsL1   = BypassL1 | Untracked | Closed
	storeless = BypassRedis | NoStore
	observed  = Sampled | Subscribed | Watched | Recorded
)

// Options are the options of one read.
type Options struct {
	Flags     Flags
	Staleness time.Duration // with Bounded
}

// Switches are the flags that apply to every read of a cache. They share one word, so that a hit needs only one atomic
// load.
type Switches struct {
	flags     atomic.Uint32
	staleness time.Duration
}

// Init sets the default staleness bound to that of the node.
func (s *Switches) Init(n *node.Node) {
	if s.staleness = n.MaxStaleness; n.Unbounded {
		s.staleness = unbounded
	}
}

// Flags returns the flags that are on.
func (s *Switches) Flags() Flags { return Flags(s.flags.Load()) }

// Replace sets the flags in mask to their values in to.
func (s *Switches) Replace(mask, to Flags) {
	for old := s.Flags(); !s.flags.CompareAndSwap(uint32(old), uint32(old&^mask|to&mask)); {
		old = s.Flags()
	}
}

// Set turns a flag on or off.
func (s *Switches) Set(flag Flags, on bool) {
	if on {
		s.flags.Or(uint32(flag))
	} else {
		s.flags.And(^uint32(flag))
	}
}

// A Query is the part of a plan that a hit needs. The compiler keeps a Query in registers as long as it has at most
// four fields.
type Query struct {
	Began localcache.Instant
	// The answer must include every write acknowledged before NotBefore. With localcache.Never, L1 cannot answer.
	NotBefore localcache.Instant
	flags     Flags
}

// unbounded is the staleness bound of a client that cannot guarantee any bound, because it has no watermark.
const unbounded time.Duration = math.MaxInt64

// Query starts a read: it reads the clock, and combines the options into flags and a staleness bound.
func (s *Switches) Query(ctx context.Context, o Options) Query {
	return s.QueryAt(ctx, o, localcache.Now())
}

// QueryAt is Query with a clock reading from during the user's call. Reading the clock is the largest part of a hit,
// so the lookups of a tagged read share one reading.
func (s *Switches) QueryAt(ctx context.Context, o Options, now localcache.Instant) Query {
	if q, isDefault := s.DefaultQuery(o, now); isDefault {
		return q
	}
	q := Query{Began: now, NotBefore: now.Add(-s.staleness), flags: o.Flags | s.Flags()}
	call := inflight.CallOf(ctx)
	if call != nil {
		if q.flags |= nested; call.Inputs != nil {
			q.flags |= Recorded | Flags(call.Flags)
		}
	}
	switch {
	case q.flags&skipsL1 != 0:
		q.NotBefore = localcache.Never
	case o.Flags&Bounded != 0:
		q.NotBefore = now.Add(-o.Staleness)
	}
	if q.flags&ForWrite != 0 {
		q.flags &^= storeless
	}
	if call != nil && (s.staleness != unbounded || call.Inputs != nil) {
		q.NotBefore = max(q.NotBefore, call.NotBefore)
	}
	return q
}

// DefaultQuery is QueryAt for a read without flags, while no loader runs. isDefault is false for any other read. It is
// short enough to be inlined, which saves a hit one call.
func (s *Switches) DefaultQuery(o Options, now localcache.Instant) (_ Query, isDefault bool) {
	notBefore := now - localcache.Instant(s.staleness) // now is positive, so this cannot overflow
	return Query{Began: now, NotBefore: notBefore}, o.Flags|s.Flags() == 0 && !inflight.AnyCall()
}

// Flags returns the read's own flags, combined with the flags of its cache and of the Compute that makes the read.
func (q Query) Flags() Flags { return q.flags }

// AsksRedis reports whether the read may use Redis.
func (q Query) AsksRedis() bool { return q.flags&BypassRedis == 0 }

// Stores reports whether the read may store anything, in Redis or in L1.
func (q Query) Stores() bool { return q.flags&storeless == 0 }

// A plan says what one read may use and store. It is computed once from the read's options, which the later stages
// never look at. The zero plan uses nothing and stores nothing.
type plan struct {
	readpolicy.Query

	// What the read may use.
	asksRedis    bool
	load         Loader // at most one of the two loaders is set
	loadMany     LoadManyFunc
	seesPrevious bool // the loader gets the item's previous value
	fallsBack    bool // fail-safe may answer
	raw          bool // the reader gets the loader's own value, which is not encoded and decoded

	priority inflight.Priority // of the read's loads in the queue of MaxConcurrentLoads
	call     *inflight.Call    // the loader that makes this read, or nil
	origin   reqctx.Origin     // supplies the context values of a background load; nil means the caller
	inputs   *deps.Set         // records the inputs of the Compute that makes this read, or nil

	// reader identifies the caller's read; runStages sets it. Hedged loads and own queries have further drivers, with
	// copies of its plan.
	reader *driver

	budget budget
	keys   int // how many keys the reader has asked for, including hits

	// unfenced is how long the read has waited for a fence that timed out. That time counts towards the timeout of the
	// fetch, so that an unresponsive Redis does not cost the read two full waits.
	unfenced time.Duration

	// What the read may store.
	lease     leaseKind
	fillsL1   bool
	remembers bool // fail-safe saves the result as the last good value
	noMarkers bool // Config.NoMarkers: the load sets no lease in Redis; see unmarked.go

	// shared means that the read joins other readers' flights, and other readers join its flights. Its loads then
	// outlive its caller.
	shared bool

	// hedged means that the read makes hedged loads, which run in addition to the flights of another read: see
	// hedge.go.
	hedged bool

	// foreground means that a user asked for the value. The statistics count the read, and FailSafe.RetryAfter applies.
	foreground bool

	batch  bool            // the keys are fetched with MGET, and their TTLs afterwards
	warms  bool            // Warm: the read waits for the TTLs, and fetches loaded items into L1
	caller Loader          // the loader of GetFunc, which a refresh uses too
	refill *servers.Server // the server whose L1 entries the read replaces after a reconnect, or nil

	anyType   bool // see AnyType
	knownMiss bool // see KnownMiss
	expected  bool // see Expected
}

// planRead plans a user's read. keys is the number of keys, and caller is the loader of GetFunc or nil. A batch prefers
// LoadMany.
func (p *Pipeline) planRead(ctx context.Context, q Query, caller Loader, keys int, batch bool) plan {
	bounded := q.flags&(Bounded|BypassL1) != 0
	pl := plan{
		Query: readpolicy.Query{
			Began: q.Began, NotBefore: q.NotBefore, Bounded: bounded, Nested: q.flags&nested != 0, Offline: !q.AsksRedis(), ForWrite: q.flags&ForWrite != 0,
		},
		asksRedis:    q.AsksRedis(),
		seesPrevious: true,
		fallsBack:    p.FailSafe != nil && !bounded,
		foreground:   true,
		keys:         keys,
		batch:        batch,
		caller:       caller,
		anyType:      q.flags&AnyType != 0,
		knownMiss:    q.flags&KnownMiss != 0,
		expected:     q.flags&Expected != 0,
	}
	pl.load, pl.loadMany = p.loaders(caller, batch)
	if q.Stores() {
		pl.shared, pl.lease, pl.fillsL1, pl.remembers = true, toFill, true, p.FailSafe != nil
		pl.noMarkers = p.NoMarkers
		pl.warms = q.flags&(Warming|Untracked) == Warming && !p.Node.NoRedis
	}
	if pl.call, pl.priority = callerOf(ctx); pl.call != nil {
		pl.inputs = pl.call.Inputs
	}
	if q.flags&Optional != 0 {
		pl.priority = inflight.Background
	}
	pl.budget = p.budgetOf(ctx, &pl)
	return pl
}

// callerOf returns the loader call that ctx belongs to, or nil, and the priority for the loads of a read with ctx.
func callerOf(ctx context.Context) (*inflight.Call, inflight.Priority) {
	if call := inflight.CallOf(ctx); call != nil {
		return call, inflight.Nested
	}
	return nil, inflight.Foreground
}

func (p *Pipeline) budgetOf(ctx context.Context, pl *plan) budget {
	t := terms{began: pl.Began, fallsBack: pl.fallsBack, mayLoadAgain: pl.loads() && pl.asksRedis && !pl.hedged}
	if deadline, ok := ctx.Deadline(); ok {
		t.deadline = localcache.At(deadline)
	}
	t.hasReader = pl.priority != inflight.Background
	if pl.shared { // an unshared load ends with its reader, so an answer at SoftTimeout would cancel it
		t.softTimeout = p.SoftTimeout
	}
	return budgetOf(t)
}

// dropLoads turns the plan into one that only asks Redis.
func (pl *plan) dropLoads() {
	pl.load, pl.loadMany, pl.fallsBack, pl.budget = nil, nil, false, budget{}
}

// mayLoadAlone reports whether this is a user's read with a loader, which normally shares loads with other readers.
// Only such a read can switch to its own query: see connection.go.
func (pl *plan) mayLoadAlone() bool { return pl.lease == toFill && pl.origin == nil && pl.loads() }

// loaders picks the loader of a read.
func (p *Pipeline) loaders(caller Loader, batch bool) (Loader, LoadManyFunc) {
	switch {
	case caller != nil:
		return caller, nil
	case p.LoadMany != nil && (batch || p.Load == nil):
		return nil, p.LoadMany
	}
	return p.Load, nil
}

func (pl *plan) loads() bool { return pl.load != nil || pl.loadMany != nil }

func (pl *plan) loadsBatches() bool { return pl.batch && pl.loadMany != nil }

// waits reports whether the read waits if another load or write holds the key's lease. A user's read without a loader
// always waits, because it has no other way to get the value.
func (pl *plan) waits() bool {
	return pl.lease == toFill || pl.lease == toUpdate || pl.foreground && !pl.loads()
}

// maxLocalTTL returns how long L1 may cache a value from a server. The limit is lower if no invalidations arrive.
//
// Call it after taking the flight's token, which permits it to fill L1 until the server's epoch changes. In the other
// order:
//
//  1. The flight sees that the server sends invalidations, and gets no limit.
//  2. The server becomes degraded, or the prefix untracked. A new epoch then ends all tokens.
//  3. The flight takes a valid token, and L1 caches a value for a long time that nothing invalidates.
//
// The mode always gets worse before the new epoch begins. So a token that stays valid was taken under the mode seen
// here, or under a better mode.
func (p *Pipeline) maxLocalTTL(from *servers.Server) time.Duration {
	switch {
	case p.Flags()&Untracked != 0:
		return 0
	case cmp.Or(from.Primary, from).Degraded():
		return max(p.Node.DegradedTTL, 0)
	}
	return expiry.MaxTTL
}
