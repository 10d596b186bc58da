package fetch

import (
	"cmp"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/valuecodec"
)

// A Fetch is the part of a flight that deals with Redis's reply: the server, what it holds, and what follows from that.
// Only the goroutine that drives the flight uses its fields. The exceptions are constant or atomic.
type Fetch struct {
	inflight.Flight

	ItemKey string // constant; a copy, because the caller may reuse its memory; Flight.Key is its hash
	From    *servers.Server
	Skipped Skipped  // why the fetch was skipped
	Reply   l2.Reply // what Redis held at the last fetch
	Step    Step     // what the flight does next, given the reply
	Leases  LeaseWait

	// The fill of L1: see fill.go.
	MaxTTL   time.Duration // how long L1 may cache the result: see MaxLocalTTL
	Replaces bool          // L1 holds an older entry, which must be replaced or evicted: see dropReplaced
	Restored bool          // the fetched value has come back from a snapshot
	entry    expiry.Entry  // the expiry settings of the fetched value: see decode.go
	Bytes    int64         // the heap memory that the value references: see Measure
	clipped  int64         // bytes of spare slice capacity that readonly.Clip has cut off; Measure adds them

	// The reuse of an unchanged value: see former.go.
	former Former            // constant
	Digest valuecodec.Digest // of the value that TakeValue got last

	// Each field below belongs to one feature, and is zero without it.
	lastGood         atomic.Uint64 // failsafe.go; the permission to save a last good value
	Previous         erased.Value  // the value that a refresh replaces
	DueSince         atomic.Int64  // refresh.go; when the fetched value became due, if its reader must refresh it
	registeredAbsent atomic.Bool   // keytracking.go; Redis may still track the key although it is missing

	InputDeadline atomic.Int64 // when a value derived from the result expires; 0 if L1 must not cache it
}

// SetKey copies the key into a new Fetch.
func (f *Fetch) SetKey(key string) { f.ItemKey = strings.Clone(key) }

// BeginUnshared prepares the Fetch of a flight that no other reader can join, and returns its server. It reports false
// if the key needs no refill.
func (fr *Fetcher) BeginUnshared(f *Fetch, l entries.Lookup) (from *servers.Server, needed bool) {
	from = cmp.Or(fr.plan.Refill, fr.Owner(l.Key))
	f.Key, f.former = l.Hash, fr.FormerOf(l.Hash)
	f.Confirmed = from.Shard.AsOf() >= fr.plan.NotBefore
	if fr.plan.Refill == nil {
		return from, true
	}
	// The refill must not overwrite a newer value. So it loses its token at the key's next invalidation, and when a
	// reader fetches the key itself.
	f.Token, needed = fr.L1.View.Reread(l.Hash, from.Shard)
	return from, needed
}

// AssignServer sets the server that a new flight fetches from, and how the result may be cached.
func (fr *Fetcher) AssignServer(f *Fetch, from *servers.Server) {
	f.From = from
	f.MaxTTL = fr.L1.MaxLocalTTL(from)
	fr.reserveLastGood(f)
}

// BeginHedged prepares the Fetch of a hedged load, which asks no Redis.
func (fr *Fetcher) BeginHedged(f, original *Fetch) {
	f.Name, f.ItemKey, f.From = original.Name, original.ItemKey, fr.Owner(original.ItemKey)
	f.former = original.former
	f.Reply, f.Step = l2.Reply{State: l2.Unavailable, Err: ErrHedged}, LoadWithoutLease
	fr.reserveLastGood(f)
}

// ErrHedged is the reason that a hedged load has no lease.
var ErrHedged = errors.New("a reader could not wait for Redis, for another node or for a larger batch")
