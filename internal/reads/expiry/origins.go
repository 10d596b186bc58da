package expiry

import (
	"cmp"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Origins remembers the original TTL of stored values, because Redis reports only the remaining TTL. It keeps the most
// recently used keys of a client, within a share of L1's memory.
type Origins struct {
	half    int // the most keys in recent, and in older
	reserve func(bytes int64)

	mu            sync.Mutex
	recent, older map[localcache.Key]origin
}

type origin struct {
	expires localcache.Instant
	ttl     time.Duration
}

// Two readings of an expiry time belong to the same value if they differ by less than TTL / tolerance.
const tolerance = 8

// originBytes is the memory that one key takes in a map.
const originBytes = 64

// NewOrigins returns Origins that use at most maxBytes. They call reserve with each change of their memory use.
func NewOrigins(maxBytes int64, reserve func(bytes int64)) *Origins {
	return &Origins{half: int(max(maxBytes/originBytes/2, 1)), reserve: reserve}
}

// Stored records that this node is storing a value with the given TTL.
func (o *Origins) Stored(k localcache.Key, ttl time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.put(k, origin{localcache.Now().Add(ttl), ttl})
}

// TTL returns the original TTL of a value, given its remaining TTL at an instant. If another node stored the value, the
// remaining TTL at the first call stands in for the original. Values are told apart by their expiry time.
func (o *Origins) TTL(k localcache.Key, at localcache.Instant, remaining time.Duration) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	known, expires := cmp.Or(o.recent[k], o.older[k]), at.Add(remaining)
	if expires.Sub(known.expires).Abs() >= known.ttl/tolerance {
		known = origin{expires, remaining}
	}
	o.put(k, known)
	return known.ttl
}

// Changed handles an invalidation of a key. Soon after a value was stored, the invalidation is for that same write, and
// is ignored. A later one means a new value, which may have the same expiry time but another TTL, so the TTL is
// forgotten. Changed may be called on nil.
func (o *Origins) Changed(k localcache.Key) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if known := cmp.Or(o.recent[k], o.older[k]); known.ttl > 0 && localcache.Now() > known.expires.Add(known.ttl/tolerance-known.ttl) {
		// Keep expires, because lookups skip an all-zero origin and would find the old TTL in older.
		o.put(k, origin{expires: known.expires})
	}
}

func (o *Origins) put(k localcache.Key, known origin) {
	if _, present := o.recent[k]; !present {
		bytes := int64(originBytes)
		if len(o.recent) == o.half {
			bytes -= int64(len(o.older)) * originBytes
			o.recent, o.older = nil, o.recent
		}
		o.reserve(bytes)
	}
	lists.Put(&o.recent, k, known)
}
