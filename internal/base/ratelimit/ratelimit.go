// Package ratelimit limits how often a frequent event, such as a log line, takes effect.
package ratelimit

import (
	"sync/atomic"
	"time"
)

// A Limit lets one caller pass in each interval. The zero Limit is ready.
type Limit struct{ next atomic.Pointer[time.Time] }

// Allow reports whether the caller may proceed. If so, it reports false to all callers until the interval has passed.
func (l *Limit) Allow(interval time.Duration) bool {
	now, next := time.Now(), l.next.Load()
	if next != nil && now.Before(*next) {
		return false
	}
	return l.next.CompareAndSwap(next, new(now.Add(interval)))
}

// Reset lets the next caller pass.
func (l *Limit) Reset() { l.next.Store(nil) }
