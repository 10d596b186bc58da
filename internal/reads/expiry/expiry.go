// Package expiry computes every TTL of an item: in Redis, in L1, and the point at which a refresh is due.
package expiry

import (
	"cmp"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// MinTTL and MaxTTL bound every TTL but l2.Forever. Redis counts in milliseconds.
const (
	MinTTL = time.Millisecond
	MaxTTL = 10 * 365 * 24 * time.Hour
)

// A Policy holds the fields of the same names from the cache's Config.
type Policy struct {
	TTL, LocalTTL, NegativeTTL, StaleWhileRevalidate time.Duration
	Jitter, RefreshAhead                             float64

	// Entry overrides the policy for one item. It may be nil.
	Entry func(key string, value erased.Value) (Entry, error)
}

// An Entry holds the TTLs of one item. A zero TTL means the Policy's TTL.
type Entry struct {
	TTL, LocalTTL time.Duration
	NoStore       bool
}

// Of returns the expiry of an item. If Policy.Entry fails, the item is not stored.
func (p *Policy) Of(key string, value erased.Value) (Entry, error) {
	if p.Entry == nil {
		return Entry{}, nil
	}
	e, err := p.Entry(key, value)
	if err != nil {
		return Entry{NoStore: true}, err
	}
	return p.bounded(e), nil
}

// OfFetched is Of for a value from Redis. It also reports whether the value's own expiry time and StaleWhileRevalidate
// have both passed. The root package's For marks a value that is past its expiry time with both NoStore and a negative
// TTL. Either alone does not mean that the value has expired.
func (p *Policy) OfFetched(key string, value erased.Value) (e Entry, expired bool) {
	if p.Entry == nil {
		return Entry{}, false
	}
	e, err := p.Entry(key, value)
	if err != nil {
		return Entry{NoStore: true}, false
	}
	return p.bounded(e), e.NoStore && e.TTL < 0 && e.TTL <= -p.StaleWhileRevalidate
}

func (p *Policy) bounded(e Entry) Entry {
	if e.TTL == l2.Forever && p.TTL == l2.Forever {
		e.TTL = 0
	}
	if e.TTL != 0 && e.TTL < MinTTL {
		return Entry{NoStore: true}
	}
	e.TTL, e.LocalTTL = min(e.TTL, MaxTTL), min(e.LocalTTL, MaxTTL)
	return e
}

// Remote returns the item's TTL in Redis, or 0 if it is not stored. A nonzero override replaces the TTL and the jitter.
func (p *Policy) Remote(e Entry, override time.Duration) time.Duration {
	if e.NoStore {
		return 0
	}
	return cmp.Or(override, p.jittered(cmp.Or(e.TTL, p.TTL))) + p.StaleWhileRevalidate
}

// MaxRemote returns an upper bound of Remote.
func (p *Policy) MaxRemote(e Entry, override time.Duration) time.Duration {
	return cmp.Or(override, e.TTL, p.TTL) + p.StaleWhileRevalidate
}

// RemoteAbsent returns the TTL of a not-found result in Redis, or 0 if such results are not cached.
func (p *Policy) RemoteAbsent(e Entry) time.Duration { return p.jittered(p.Absent(e)) }

// Absent is RemoteAbsent without jitter.
func (p *Policy) Absent(e Entry) time.Duration { return cmp.Or(e.TTL, p.NegativeTTL) }

// Local returns the item's TTL in L1. L1 does not cache the item unless the result is positive.
func (p *Policy) Local(e Entry) time.Duration {
	ttl := cmp.Or(e.LocalTTL, p.LocalTTL)
	if e.TTL > 0 {
		ttl = min(ttl, e.TTL+p.StaleWhileRevalidate)
	}
	return ttl
}

// LocalAbsent is Local for an item that does not exist.
func (p *Policy) LocalAbsent(e Entry) time.Duration { return min(p.LocalTTL, p.Absent(e)) }

// RefreshWindow returns how long before a value's expiry in Redis a read starts a refresh. original is the TTL with
// which the value was stored. The result is 0 without refreshes.
func (p *Policy) RefreshWindow(original time.Duration) time.Duration {
	return cmp.Or(p.StaleWhileRevalidate, time.Duration(p.RefreshAhead*float64(original)))
}

func (p *Policy) jittered(ttl time.Duration) time.Duration {
	if p.Jitter == 0 || ttl == 0 {
		return ttl
	}
	return max(ttl-time.Duration(rand.Float64()*p.Jitter*float64(ttl)), MinTTL)
}
