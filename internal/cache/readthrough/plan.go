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

// Flags come from the options of a read and from the Switches of its cache. Only Query, Served and the plans interpret them.
type Flags uint32

// The first three flags have the values of the root package's Bypass constants, so add new ones after them.
const (
	BypassL1 Flags = 1 << iota
	BypassRedis
	NoStore
	Bounded    // Options.Staleness replaces the cache's bound, and no policy may relax it
	ForWrite   // a writer builds on the result, so BypassRedis, NoStore and FailReads do not apply
	Optional   // nobody waits for the read
	Warming    // a batch returns only once L1 holds its items, also the loaded ones
	AnyType    // a batch reports a key of another type as missing, which saves a round trip
	KnownMiss  // Redis held none of the keys a moment ago, so a load needs no fetch before its lease
	Expected   // each key exists, or the reader creates it next, so per-key tracking needs no search for absent keys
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

// Switches are the flags that apply to every read of a cache. They share one word, so that a hit loads them at once.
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

// A Query is the part of a plan that a hit needs. The compiler keeps it in registers as long as it has at most four fields.
type Query struct {
	Began     localcache.Instant
	NotBefore localcache.Instant // the answer must include every write acknowledged before; nothing satisfies localcache.Never
	flags     Flags
}

// unbounded is the staleness bound of a client without a watermark.
const unbounded time.Duration = math.MaxInt64

// Query starts a read.
func (s *Switches) Query(ctx context.Context, o Options) Query {
	now := localcache.Now()
	q := Query{Began: now, NotBefore: now.Add(-s.staleness), flags: o.Flags | s.Flags()}
	if q.flags == 0 && !inflight.AnyCall() {
		return q
	}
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

// Flags returns the flags of the read: its own, those of its cache, and those of the Compute that makes it.
func (q Query) Flags() Flags { return q.flags }

// AsksRedis reports whether the read may use Redis.
func (q Query) AsksRedis() bool { return q.flags&BypassRedis == 0 }

// Stores reports whether the read may leave anything behind, in Redis or in L1.
func (q Query) Stores() bool { return q.flags&storeless == 0 }

// A plan says what one read may use and store. It is computed once, and the stages look at nothing else.
// The zero plan uses nothing and stores nothing.
type plan struct {
	readpolicy.Query

	// What the read may use.
	asksRedis    bool
	load         Loader // at most one of the two loaders is set
	loadMany     LoadManyFunc
	seesPrevious bool // the loader gets the item's previous value
	fallsBack    bool // fail-safe may answer
	raw          bool // a loaded value does not pass through the codec

	priority inflight.Priority // of its loads
	call     *inflight.Call    // the loader that makes this read, or nil
	origin   reqctx.Origin     // of the context values for a background load; nil means the caller
	inputs   *deps.Set         // of the Compute that makes this read, or nil

	budget budget
	keys   int // that the reader has asked for

	// unfenced is how long the read has waited for a fence in vain. That counts towards the timeout of its fetch.
	unfenced time.Duration

	// What the read may store.
	lease     leaseKind
	fillsL1   bool
	remembers bool // in fail-safe
	noMarkers bool // the lease is only this node's claim: see unmarked.go

	// shared means that the read joins other readers' flights and they join its own. Its loads then outlive its caller.
	shared bool

	// hedged means that the loads run beside the flights of another plan: see hedge.go.
	hedged bool

	// foreground means that a user asked for the value. The read is counted, and backs off after a failed load.
	foreground bool

	batch  bool            // the keys are fetched with MGET, and their TTLs afterwards
	warms  bool            // the read waits for those TTLs, and fetches what it has loaded: see warm
	caller Loader          // the loader of GetFunc, which a refresh uses too
	refill *servers.Server // whose entries from before a reconnect the read replaces

	anyType   bool // see AnyType
	knownMiss bool // see KnownMiss
	expected  bool // see Expected
}

// planRead plans a user's read of so many keys. caller is the loader of GetFunc or nil. A batch prefers LoadMany.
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

// callerOf returns the loader that a context belongs to, or nil, and the priority of the loads that it waits for.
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
	t.noOwnDeadline = pl.priority != inflight.Background && (t.deadline == 0 || pl.call != nil)
	if pl.shared { // any other load ends with its reader
		t.softTimeout = p.SoftTimeout
	}
	return budgetOf(t)
}

// dropLoads turns the plan into one that only asks Redis.
func (pl *plan) dropLoads() {
	pl.load, pl.loadMany, pl.fallsBack, pl.budget = nil, nil, false, budget{}
}

// mayLoadAlone reports whether a user waits for the read, which would share the loads of others.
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

// waits reports whether the read waits for another load or write of its key. A user's read without a loader has no other way.
func (pl *plan) waits() bool {
	return pl.lease == toFill || pl.lease == toUpdate || pl.foreground && !pl.loads()
}

// maxLocalTTL is the part of a plan that depends on the mode of a key's server.
//
// Call it after the flight's token was taken. A mode gets worse, and a prefix becomes untracked, before the next epoch begins.
// So a token that is still valid later was taken under the mode seen here or a better one.
func (p *Pipeline) maxLocalTTL(from *servers.Server) time.Duration {
	switch {
	case p.Flags()&Untracked != 0:
		return 0
	case cmp.Or(from.Primary, from).Degraded():
		return max(p.Node.DegradedTTL, 0)
	}
	return expiry.MaxTTL
}
