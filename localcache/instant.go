package localcache

import (
	"math"
	"time"
)

// Instant is a point on this process's monotonic clock, in nanoseconds from an arbitrary base fixed when the process
// started. It means nothing to another process. Instants are compared with the ordinary operators.
type Instant int64

// Never is later than every reading of the clock: the deadline of an entry that does not expire.
const Never Instant = math.MaxInt64

// base carries a monotonic reading, so time.Since reads only the monotonic clock.
//
// base is the Unix epoch, so every reading is later than the zero Instant, which means "not yet". This also holds in a
// synctest bubble, which starts in 2000.
var base = func() time.Time {
	now := time.Now()
	return now.Add(-time.Duration(now.UnixNano()))
}()

// Now reads the monotonic clock once.
func Now() Instant { return Instant(time.Since(base)) }

// At converts a time with a monotonic reading, such as one from [time.Now]. A parsed, decoded or rounded time has none
// and is converted through the wall clock. The result is then off by any adjustment of the wall clock since the process
// started.
func At(t time.Time) Instant { return Instant(t.Sub(base)) }

// Add returns the instant d later. It stops at [Never] instead of overflowing.
func (i Instant) Add(d time.Duration) Instant {
	sum := i + Instant(d)
	switch {
	case d > 0 && sum < i:
		return Never
	case d < 0 && sum > i:
		return math.MinInt64
	}
	return sum
}

// Time returns the instant as a time with a monotonic reading, to compare with others.
func (i Instant) Time() time.Time { return base.Add(time.Duration(i)) }

// Sub returns the time from j to i.
func (i Instant) Sub(j Instant) time.Duration { return time.Duration(i - j) }
