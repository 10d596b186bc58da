package reqctx

import (
	"math"
	"time"
)

// NoTimeout is the timeout of a call without a deadline.
const NoTimeout time.Duration = math.MaxInt64

// TimeoutOf returns how much time the calls behind a load had when they made their reads. For a batch, it is the
// longest of those times. It is 0 for a load without a reader.
func TimeoutOf(origin Origin) (longest time.Duration) {
	switch origin := origin.(type) {
	case *Request:
		return origin.timeout
	case *Batch:
		for _, r := range origin.Readers {
			longest = max(longest, r.timeout)
		}
	}
	return longest
}
