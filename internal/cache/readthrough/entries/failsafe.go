package entries

import (
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/localcache"
)

// MayServe reports whether there is a last good value, and the node is sure enough that its item was not deleted.
func (c *Cache) MayServe(key string, last miss.LastGood, asked localcache.Instant, asksRedis bool) bool {
	switch {
	case last.Value.Empty():
		return false
	case c.IsProven(last, asked):
		return true
	case last.NeedsProof:
		return false
	}
	// A read with BypassRedis cannot check for missed deletions, so it gets no value that needs the check.
	return asksRedis || !c.Pushes.MustCheck(c.Keys.Prefix, key, localcache.Now().Add(-last.Age))
}

// IsProven reports whether the item of a last good value is known to have existed within MaxStaleness of asked.
func (c *Cache) IsProven(last miss.LastGood, asked localcache.Instant) bool {
	return last.ProvenUntil >= asked.Add(-c.MaxStaleness)
}
