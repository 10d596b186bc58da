package miss

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/reads/deferral"
	"github.com/go-nearcache/nearcache/internal/reads/deps"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
)

// A Plan says what one read may use and store. It is computed once from the read's options, which the later steps never
// look at. The reader writes it, and the stages only read it.
type Plan struct {
	readpolicy.Query
	Rules Rules // those of the read's strategy

	// What the read may use.
	AsksRedis    bool
	Load         KeyLoader // at most one of the two loaders is set
	LoadMany     BatchLoader
	SeesPrevious bool // the loader gets the item's previous value
	FallsBack    bool // fail-safe may answer
	Raw          bool // the reader gets the loader's own value, which is not encoded and decoded

	Priority loadcall.Priority // of the read's loads in the queue of MaxConcurrentLoads
	Call     *loadcall.Call    // the loader that makes this read, or nil
	Origin   *reqctx.Request   // supplies the context values of a background load; nil means the caller
	Inputs   *deps.Set         // records the inputs of the Compute that makes this read, or nil
	Scope    *deferral.Scope   // the reader's, if no other reader gets the result of its loader; or nil

	// Reader identifies the caller's read. Hedged loads and unshared loads have further drivers, with
	// copies of its plan.
	Reader ReadID

	Schedule Schedule
	Keys     int // how many keys the reader has asked for, including hits

	// Unfenced is how long the read has waited for a fence that timed out. That time counts towards the timeout of the
	// fetch, so that an unresponsive Redis does not cost the read two full waits.
	Unfenced time.Duration

	SavesLastGood bool // fail-safe saves the result as the last good value

	// Foreground means that a user asked for the value. The statistics count the read, and FailSafe.RetryAfter applies.
	Foreground bool

	Nested bool            // a loader or a Compute makes this user's read
	Batch  bool            // the read is a GetMany or the like: it fetches with MGET, and may use LoadMany
	Warms  bool            // Warm: the read also fetches loaded items into L1
	Own    OwnLoader       // the reader's own loader, which a refresh uses too
	Refill *servers.Server // the server whose L1 entries the read replaces after a reconnect, or nil

	// IgnoresLeases ends the read's flight at a lease, so that a load of one key does not hold up a Reread.
	IgnoresLeases bool

	AnyType   bool // see readpolicy.AnyType
	KnownMiss bool // see readpolicy.KnownMiss
	Expected  bool // see readpolicy.Expected
}

// DropLoads turns the plan into one that only asks Redis.
func (pl *Plan) DropLoads() {
	pl.Load, pl.LoadMany, pl.FallsBack, pl.Schedule = nil, nil, false, Schedule{}
}

// MayLoadUnshared reports whether this is a user's read that normally shares loads with other readers. Only such a read
// can switch to an unshared load: see readthrough/transaction.go.
func (pl *Plan) MayLoadUnshared() bool {
	return pl.Rules.Shared() && pl.Origin == nil && pl.ExpectsLoad()
}

// KeepsResult reports whether the cache or fail-safe may keep a loaded result, which then needs its expiry settings.
func (pl *Plan) KeepsResult() bool { return pl.Rules.CachesResult() || pl.SavesLastGood }

// ExpectsLoad reports whether a load may answer the read: its own, or with LoadPerCall that of another reader.
func (pl *Plan) ExpectsLoad() bool { return pl.Loads() || pl.Rules.NoLoad && pl.Rules.Shared() }

// Loads reports whether the read has a loader.
func (pl *Plan) Loads() bool { return pl.Load != nil || pl.LoadMany != nil }

// TrustsRedis reports whether Redis is the read's only source. A key that Redis lacks is then not found, and a value
// that Redis holds answers even after its own expiry.
func (pl *Plan) TrustsRedis() bool { return !pl.Loads() && !pl.Rules.NoLoad }

// LoadsBatches reports whether the read's keys share calls of LoadMany.
func (pl *Plan) LoadsBatches() bool { return pl.Batch && pl.LoadMany != nil }

// LeasesMissing reports whether the read tries to set a lease in a key that it finds missing, and then to fill the key.
func (pl *Plan) LeasesMissing() bool { return pl.Rules.LeasesMissing && pl.Loads() }

// Waits reports whether the read waits if another load or write holds the key's lease. A user's read that trusts
// Redis always waits, because it has no other way to get the value.
func (pl *Plan) Waits() bool {
	if pl.IgnoresLeases {
		return false
	}
	return pl.Rules.Shared() || pl.Rules.Loading == ForWriter || pl.Foreground && pl.TrustsRedis()
}

// A ReadID identifies a read within its cache, and is never 0. Flights and outcomes name a read by its ID. A pointer
// would keep that read alive with its caller's context and its flights, whose outcomes name earlier reads in turn.
type ReadID uint64

// Count increments a counter, unless the read is background work such as a refresh.
func (pl *Plan) Count(counter *atomic.Uint64) {
	if pl.Foreground {
		counter.Add(1)
	}
}

// MayPause reports whether FailSafe.RetryAfter may skip this read's loader after a failed load. A read that accepts no
// last good value, such as a Fresh read, would then return that old failure. So such a read calls the loader if the
// failure may have been only another reader's deadline.
func (pl *Plan) MayPause(last LastGood) bool { return pl.FallsBack || !last.Doubtful }
