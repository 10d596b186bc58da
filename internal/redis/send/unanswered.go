package send

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// Unanswered is the period since a server's round trips began to fail without a reply. Any reply ends the period. A
// caller's own deadline begins one too, so the period alone proves no outage.
type Unanswered struct {
	since atomic.Int64 // a localcache.Instant; 0 after a reply
}

// Record notes the outcome of a round trip.
func (u *Unanswered) Record(answered bool) {
	if answered {
		u.End()
		return
	}
	u.since.CompareAndSwap(0, int64(localcache.Now()))
}

// End ends the period. While there is none, it writes nothing, so that healthy calls do not contend.
func (u *Unanswered) End() {
	if u.since.Load() != 0 {
		u.since.Store(0)
	}
}

// For returns how long the period has lasted, or 0.
func (u *Unanswered) For() time.Duration {
	since := u.since.Load()
	if since == 0 {
		return 0
	}
	return localcache.Now().Sub(localcache.Instant(since))
}
