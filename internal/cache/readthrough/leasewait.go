package readthrough

import (
	"bytes"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A leaseWait limits how many leases of other nodes a flight waits for: see share.go.
type leaseWait struct {
	state  leaseWaitState
	lease  []byte             // the last one that the flight has waited for
	since  localcache.Instant // when it began to wait for the first one
	silent bool               // the holder of this lease gave no sign of life at the last check
	pushes int                // that have woken the flight during this lease
}

type leaseWaitState uint8

const (
	noLeaseMet    leaseWaitState = iota // the flight waits for any lease
	atFirstLease                        // it waits for that lease, and for a second one that follows within briefWait
	atSecondLease                       // it waits only for that lease
	waitExhausted                       // it waits for no lease
)

// briefWait allows a second lease, which follows when a busy key is deleted. A load without a lease is then wasted.
const briefWait = 25 * time.Millisecond

// allows reports whether the flight may wait for a lease. A key of LoadMany waits for no second one, because it would
// hold up its batch.
func (w *leaseWait) allows(lease []byte, seen localcache.Instant, inBatch bool) bool {
	switch w.state {
	case noLeaseMet:
		return true
	case atFirstLease:
		followsSoon := !inBatch && seen.Sub(w.since) < briefWait
		return followsSoon || bytes.Equal(lease, w.lease)
	case atSecondLease:
		return bytes.Equal(lease, w.lease)
	default:
		return false
	}
}

// begin records a wait. A wait for a write to the source does not count.
func (w *leaseWait) begin(lease []byte, now localcache.Instant) {
	switch {
	case l2.IsWriteMarker(lease), bytes.Equal(lease, w.lease), w.state == waitExhausted:
	case w.state == noLeaseMet:
		*w = leaseWait{state: atFirstLease, lease: lease, since: now}
	default:
		*w = leaseWait{state: atSecondLease, lease: lease}
	}
}

// A lease causes two pushes, at its start and at its end. Many more come from a full tracking table, where each fetch of
// a waiter evicts the key of another one. A pause keeps them from fetching in a loop.
const (
	promptPushes = 4
	crowdedPause = 10 * time.Millisecond
)

// countPush reports whether more pushes have woken the flight than its lease explains.
func (w *leaseWait) countPush() (tooMany bool) {
	w.pushes++
	return w.pushes > promptPushes
}

// exhaust records that the flight has waited for a load without a lease, which did not answer it.
func (w *leaseWait) exhaust() { w.state = waitExhausted }
