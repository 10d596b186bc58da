package readthrough

import (
	"cmp"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A Fetch is the part of a flight that deals with Redis's reply: the server, what it holds, and what follows from that.
// Only the goroutine that drives the flight uses its fields. The exceptions are constant or atomic.
type Fetch struct {
	inflight.Flight

	key     string // constant; a copy, because the caller may reuse its memory; Flight.Key is its hash
	from    *servers.Server
	skipped skippedFetch // why the fetch was skipped
	reply   l2.Reply     // what Redis held at the last fetch
	step    step         // what the flight does next, given the reply
	leases  leaseWait

	// The fill of L1: see fill.go.
	maxTTL   time.Duration // how long L1 may cache the result: see maxLocalTTL
	replaces bool          // L1 holds an older entry, which must be replaced or evicted: see dropReplaced
	restored bool          // the fetched value has come back from a snapshot: see dropRestored
	entry    expiry.Entry  // the expiry settings of the fetched value: see decode
	bytes    int64         // the heap memory that the value references: see measure
	clipped  int64         // bytes of spare slice capacity that readonly.Clip has cut off; measure adds them

	// Each field below belongs to one feature, and is zero without it.
	lastGood         atomic.Uint64 // failsafe.go; the permission to save a last good value
	previous         erased.Value  // the value that a refresh replaces
	dueSince         atomic.Int64  // refresh.go; when the fetched value became due, if its reader must refresh it
	registeredAbsent atomic.Bool   // keytracking.go; Redis may still track the key although it is missing

	inputDeadline atomic.Int64 // when a value derived from the result expires; 0 if L1 must not cache it
}

// setKey copies the key into a new Fetch.
func (f *Fetch) setKey(key string) { f.key = strings.Clone(key) }

// beginUnshared prepares the Fetch of a flight that no other reader can join, and returns its server. It reports false
// if the key needs no refill.
func (fr *Fetcher) beginUnshared(f *Fetch, l Lookup) (from *servers.Server, needed bool) {
	from = cmp.Or(fr.plan.refill, fr.owner(l.Key))
	f.Key = l.Hash
	f.Confirmed = from.Shard.AsOf() >= fr.plan.NotBefore
	if fr.plan.refill == nil {
		return from, true
	}
	// The refill must not overwrite a newer value. So it loses its token at the key's next invalidation, and when a
	// reader fetches the key itself.
	f.Token, needed = fr.L1.View.Reread(l.Hash, from.Shard)
	return from, needed
}

// assignServer sets the server that a new flight fetches from, and how the result may be cached.
func (fr *Fetcher) assignServer(f *Fetch, from *servers.Server) {
	f.from = from
	f.maxTTL = fr.L1.maxLocalTTL(from)
	fr.reserveLastGood(f)
}

// beginHedged prepares the Fetch of a hedged load, which asks no Redis.
func (fr *Fetcher) beginHedged(f, original *Fetch) {
	f.Name, f.key, f.from = original.Name, original.key, fr.owner(original.key)
	f.reply, f.step = l2.Reply{State: l2.Unavailable, Err: errHedged}, loadWithoutLease
	fr.reserveLastGood(f)
}

// errHedged is the reason that a hedged load has no lease.
var errHedged = errors.New("a reader could not wait for Redis, for another node or for a larger batch")
