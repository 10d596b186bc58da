package readthrough

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/deferral"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// A plan says what one read may use and store. It is computed once from the read's options, which the later steps never
// look at. The reader writes it, and the stages only read it.
type plan struct {
	readpolicy.Query
	rules rules // those of the read's strategy

	// What the read may use.
	asksRedis    bool
	load         KeyLoader // at most one of the two loaders is set
	loadMany     BatchLoader
	seesPrevious bool // the loader gets the item's previous value
	fallsBack    bool // fail-safe may answer
	raw          bool // the reader gets the loader's own value, which is not encoded and decoded

	priority loadcall.Priority // of the read's loads in the queue of MaxConcurrentLoads
	call     *loadcall.Call    // the loader that makes this read, or nil
	origin   *reqctx.Request   // supplies the context values of a background load; nil means the caller
	inputs   *deps.Set         // records the inputs of the Compute that makes this read, or nil
	scope    *deferral.Scope   // the reader's, if no other reader gets the result of its loader; or nil

	// reader identifies the caller's read; enter sets it. Hedged loads and unshared loads have further drivers, with
	// copies of its plan.
	reader readID

	schedule schedule
	keys     int // how many keys the reader has asked for, including hits

	// unfenced is how long the read has waited for a fence that timed out. That time counts towards the timeout of the
	// fetch, so that an unresponsive Redis does not cost the read two full waits.
	unfenced time.Duration

	savesLastGood bool // fail-safe saves the result as the last good value

	// foreground means that a user asked for the value. The statistics count the read, and FailSafe.RetryAfter applies.
	foreground bool

	nested bool            // a loader or a Compute makes this user's read
	batch  bool            // the read is a GetMany or the like: it fetches with MGET, and may use LoadMany
	warms  bool            // Warm: the read also fetches loaded items into L1
	own    OwnLoader       // the reader's own loader, which a refresh uses too
	refill *servers.Server // the server whose L1 entries the read replaces after a reconnect, or nil

	// ignoresLeases ends the read's flight at a lease, so that a load of one key does not hold up a Reread.
	ignoresLeases bool

	anyType   bool // see AnyType
	knownMiss bool // see KnownMiss
	expected  bool // see Expected
}

// dropLoads turns the plan into one that only asks Redis.
func (pl *plan) dropLoads() {
	pl.load, pl.loadMany, pl.fallsBack, pl.schedule = nil, nil, false, schedule{}
}

// mayLoadUnshared reports whether this is a user's read that normally shares loads with other readers. Only such a read
// can switch to an unshared load: see transaction.go.
func (pl *plan) mayLoadUnshared() bool {
	return pl.rules.shared() && pl.origin == nil && pl.expectsLoad()
}

// expectsLoad reports whether a load may answer the read: its own, or with LoadPerCall that of another reader.
func (pl *plan) expectsLoad() bool { return pl.loads() || pl.rules.noLoad && pl.rules.shared() }

func (pl *plan) loads() bool { return pl.load != nil || pl.loadMany != nil }

// trustsRedis reports whether Redis is the read's only source. A key that Redis lacks is then not found, and a value
// that Redis holds answers even after its own expiry.
func (pl *plan) trustsRedis() bool { return !pl.loads() && !pl.rules.noLoad }

func (pl *plan) loadsBatches() bool { return pl.batch && pl.loadMany != nil }

// leasesMissing reports whether the read tries to set a lease in a key that it finds missing, and then to fill the key.
func (pl *plan) leasesMissing() bool { return pl.rules.leasesMissing && pl.loads() }

// waits reports whether the read waits if another load or write holds the key's lease. A user's read that trusts
// Redis always waits, because it has no other way to get the value.
func (pl *plan) waits() bool {
	if pl.ignoresLeases {
		return false
	}
	return pl.rules.shared() || pl.rules.loading == forWriter || pl.foreground && pl.trustsRedis()
}

// A readID identifies a read within its cache, and is never 0. Flights and outcomes name a read by its ID. A pointer
// would keep that read alive with its caller's context and its flights, whose outcomes name earlier reads in turn.
type readID uint64

// count increments a counter, unless the read is background work such as a refresh.
func (pl *plan) count(counter *atomic.Uint64) {
	if pl.foreground {
		counter.Add(1)
	}
}

// mayPause reports whether FailSafe.RetryAfter may skip this read's loader after a failed load. A read that accepts no
// last good value, such as a Fresh read, would then return that old failure. So such a read calls the loader if the
// failure may have been only another reader's deadline.
func (pl *plan) mayPause(last LastGood) bool { return pl.fallsBack || !last.Doubtful }
