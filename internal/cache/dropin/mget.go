package dropin

import (
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/tracking"
)

// SplitMany returns the keys of MGET or JSON.MGET, and the command for one of them. For other commands it returns nothing.
func SplitMany(parts []string) (each, keys []string) {
	switch last := len(parts) - 1; {
	case last < 1:
	case parts[0] == "MGET":
		return []string{"GET", ""}, parts[1:]
	case parts[0] == "JSON.MGET" && last > 1 && parts[last] != "":
		return []string{"JSON.GET", "", parts[last]}, parts[1:last]
	}
	return nil, nil
}

// OneSlot reports whether one command can name all these keys.
func (r *Cache) OneSlot(keys []string) bool {
	if !r.config.Servers.Slotted() {
		return true
	}
	slot := tracking.Slot(keys[0])
	return !slices.ContainsFunc(keys[1:], func(key string) bool { return tracking.Slot(key) != slot })
}

// TracksAll reports whether Redis sends invalidations for all keys.
func (r *Cache) TracksAll(keys []string) bool { return allUnder(keys, r.config.Servers.Tracked()) }

// BeginMany starts a miss for each key of an MGET. each is the command for one key.
func (r *Cache) BeginMany(each, keys []string, ttl time.Duration) []*Miss {
	r.counts.misses.Add(uint64(len(keys)))
	return lists.Map(keys, func(key string) *Miss {
		m := r.Begin(each, 1, key, ttl)
		m.element = true
		return m
	})
}
