package fetch

import (
	"bytes"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A LeaseWait limits how many leases of other nodes a flight waits for: see flight/share.go.
type LeaseWait struct {
	state        leaseWaitState
	Lease        []byte             // the last lease that the flight has waited for
	Since        localcache.Instant // when the flight began to wait for that lease
	Unresponsive bool               // the node that holds this lease had sent no keepalive at the last check
	pushes       int                // how many invalidations have woken the flight during this lease
}

type leaseWaitState uint8

const (
	noLeaseMet    leaseWaitState = iota // the flight has met no lease yet, and will wait for the first
	atFirstLease                        // it waits for its first lease, and for a second lease within briefWait
	atSecondLease                       // it waits for its second lease, and for no further lease
	waitExhausted                       // it loads without waiting for any lease
)

// briefWait is the time within which a flight also waits for a second lease. Leases follow each other that quickly when
// a busy key is deleted during its load. The second lease will probably store a value, so another load would be wasted.
const briefWait = 25 * time.Millisecond

// allows reports whether the flight may wait for a lease. A key of LoadMany waits for no second lease, because it would
// hold up its batch.
func (w *LeaseWait) allows(lease []byte, seen localcache.Instant, inBatch bool) bool {
	switch w.state {
	case noLeaseMet:
		return true
	case atFirstLease:
		followsSoon := !inBatch && seen.Sub(w.Since) < briefWait
		return followsSoon || bytes.Equal(lease, w.Lease)
	case atSecondLease:
		return bytes.Equal(lease, w.Lease)
	default:
		return false
	}
}

// Begin records that the flight waits for a lease. A wait for the marker of a running write, such as Config.Store, does
// not count towards the limit.
func (w *LeaseWait) Begin(lease []byte, now localcache.Instant) {
	switch {
	case l2.IsWriteMarker(lease), bytes.Equal(lease, w.Lease), w.state == waitExhausted:
	case w.state == noLeaseMet:
		*w = LeaseWait{state: atFirstLease, Lease: lease, Since: now}
	default:
		*w = LeaseWait{state: atSecondLease, Lease: lease, Since: now}
	}
}

// A lease causes two invalidations (pushes), at its start and at its end. With per-key tracking, a full tracking table
// in Redis causes many more:
//
//  1. A waiting flight fetches its key, which Redis adds to the table.
//  2. Redis drops the key of another waiting flight from the table, and pushes that key.
//  3. The other flight wakes and fetches its key, which repeats the cycle.
//
// So after promptPushes pushes, a flight pauses for CrowdedPause before each fetch.
const (
	promptPushes = 4
	CrowdedPause = 10 * time.Millisecond
)

// CountPush counts an invalidation that has woken the flight, and reports whether one lease cannot explain so many.
func (w *LeaseWait) CountPush() (tooMany bool) {
	w.pushes++
	return w.pushes > promptPushes
}

// NoteHolder records whether the node that holds the lease has stopped sending keepalives.
func (w *LeaseWait) NoteHolder(silent bool) { w.Unresponsive = silent }

// Exhaust stops the flight from waiting for further leases. The flight has already waited for a load without a lease,
// whose result was too old for it.
func (w *LeaseWait) Exhaust() { w.state = waitExhausted }
