package expiry

import (
	"cmp"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Origins remembers the original TTL of stored values, because Redis reports only what is left of it.
// It keeps the most recently used keys of a client, within a share of L1's budget.
type Origins struct {
	half    int // how many keys each map holds
	reserve func(bytes int64)

	mu            sync.Mutex
	recent, older map[localcache.Key]origin
}

type origin struct {
	expires localcache.Instant
	ttl     time.Duration
}

// tolerance is the fraction of a TTL by which two readings of one expiry may differ.
const tolerance = 8

// originBytes is what one key takes in a map.
const originBytes = 64

// NewOrigins returns Origins that take at most maxBytes, and report what they take and free to reserve.
func NewOrigins(maxBytes int64, reserve func(bytes int64)) *Origins {
	return &Origins{half: int(max(maxBytes/originBytes/2, 1)), reserve: reserve}
}

// Stored records that this node is storing a value with the given TTL.
func (o *Origins) Stored(k localcache.Key, ttl time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.put(k, origin{localcache.Now().Add(ttl), ttl})
}

// TTL returns the original TTL of a value that had the remaining TTL at an instant. If another node stored the value, that is the
// remaining TTL at the first call. Values are told apart by their expiry.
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

// Changed records that somebody has written a key. Soon after the value was stored, that is the push of its own write.
// Later it is another value, whose expiry may be the same although its TTL is not. Changed may be called on nil.
func (o *Origins) Changed(k localcache.Key) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if known := cmp.Or(o.recent[k], o.older[k]); known.ttl > 0 && localcache.Now() > known.expires.Add(known.ttl/tolerance-known.ttl) {
		o.put(k, origin{expires: known.expires}) // not the zero value, which would uncover the older map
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
