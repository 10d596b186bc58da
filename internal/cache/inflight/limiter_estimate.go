package inflight

import (
	"math/bits"
	"time"
)

// Both constants are tuned with the capacity table of test/loads.
const (
	// usualWindow is the inverse of a successful call's weight in the moving average. With a smaller window, one slow
	// call makes the queue pass over readers that have enough time.
	usualWindow = 16

	// usualMargin is for how many usual calls a reader should have time, because their durations vary. With a larger
	// margin, slow calls hold their slots longer before they fail.
	usualMargin = 1.5
)

// A timeoutClass groups readers by the time that they have when they queue. Each class covers twice the time of the
// class before it, and the last has all times above a minute.
type timeoutClass uint8

const lastTimeoutClass = 17

func classOf(timeout time.Duration) timeoutClass {
	milliseconds := uint64(max(timeout.Milliseconds(), 0))
	return timeoutClass(min(bits.Len64(milliseconds), lastTimeoutClass))
}

// usualDurations has a moving average of how long a successful call holds its slot, for each timeoutClass. With one
// average for all, the slow loads of a job would make the quick reads of a request look hopeless.
//
// The averages only order the queues, so a wrong one neither refuses a call nor leaves a slot unused.
type usualDurations [lastTimeoutClass + 1]time.Duration

func (u *usualDurations) record(class timeoutClass, took time.Duration) {
	if u[class] == 0 {
		u[class] = took
		return
	}
	u[class] += (took - u[class]) / usualWindow
}

// needed returns how much time a reader should have left when it gets its slot.
func (u *usualDurations) needed(class timeoutClass) time.Duration {
	return time.Duration(usualMargin * float64(u[class]))
}
