package expiry

import (
	"cmp"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A Limit is the longest TTL that a loader allows for one result. The zero value allows any TTL.
type Limit struct {
	ttl   time.Duration
	isSet bool
}

// LimitOf returns the limit that allows ttl.
func LimitOf(ttl time.Duration) Limit { return Limit{ttl: ttl, isSet: true} }

// Forbids reports whether the limit keeps the result from being stored.
func (l Limit) Forbids() bool { return l.isSet && l.ttl < MinTTL }

// LacksUnit reports whether the limit is probably a number of seconds, which Go has read as nanoseconds.
func (l Limit) LacksUnit() bool { return l.Forbids() && l.ttl > 0 }

// Apply shortens the TTL of an entry. configured is the TTL that applies if the entry has none.
func (l Limit) Apply(e Entry, configured time.Duration) Entry {
	if l.Forbids() {
		return Entry{NoStore: true}
	}
	if l.isSet {
		e.TTL = min(cmp.Or(e.TTL, configured), l.ttl)
	}
	return e
}

// Limits collects the limits of one loader call, from any goroutine. The zero value is ready.
type Limits struct {
	mu    sync.Mutex
	byKey map[string]Limit
}

// Add records a limit for a key, unless the key already has a shorter limit.
func (l *Limits) Add(key string, ttl time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earlier := l.byKey[key]; !earlier.isSet || ttl < earlier.ttl {
		lists.Put(&l.byKey, key, LimitOf(ttl))
	}
}

// Take returns the limits by key. Later calls of Add do not change the result.
func (l *Limits) Take() map[string]Limit {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.byKey
	l.byKey = nil
	return taken
}
