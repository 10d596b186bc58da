package starvation

import (
	"sync"
	"sync/atomic"
	"time"
)

// A process is overloaded once some goroutine has been over MaxLag late in every overloadGap, for minOverload. So one
// pause is no overload, and neither is a CPU limit that stops the process for less than half of each period.
const (
	overloadGap = 2 * quotaPeriod
	minOverload = 3 * quotaPeriod
)

// An overload remembers the latest series of very late goroutines.
type overload struct {
	reached atomic.Bool // the series is long enough, and may still last; written under mu

	mu          sync.Mutex
	first, last time.Time
}

// note records a goroutine that runs now, and was due earlier. Its own wait does not interrupt the series.
func (o *overload) note(due time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if now.Sub(due) <= MaxLag {
		return
	}
	if due.Sub(o.last) > overloadGap {
		o.first = now
	}
	o.last = now
	o.reached.Store(now.Sub(o.first) >= minOverload)
}

// Overloaded reports whether goroutines have been very late again and again, until a moment ago. Under a CPU limit,
// that holds also in the part of each period in which Starved is false. It never waits, and costs a healthy process one
// atomic load.
func (d *Detector) Overloaded() bool {
	if !d.overload.reached.Load() {
		return false
	}
	o := &d.overload
	o.mu.Lock()
	defer o.mu.Unlock()
	lasts := o.reached.Load() && time.Since(o.last) < overloadGap
	o.reached.Store(lasts)
	return lasts
}
