package entries

import (
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// RefreshesInCall reports whether refreshes run inside their readers' calls, as with RequestScoped. A detached cache
// does that only if a nested load needs a reader, and an expired value would otherwise be served on and on.
func (c *Cache) RefreshesInCall() bool {
	return c.Contexts.NeedsReader() && (!c.Contexts.Detached() || c.Expiry.StaleWhileRevalidate > 0)
}

// Due reports whether the value in a reply is so close to its expiry that it needs a refresh.
func (c *Cache) Due(key string, reply *l2.Reply) bool {
	at := c.RefreshAt(key, reply)
	return at != 0 && at <= reply.Fetched
}

// RefreshAt returns when the value in a reply becomes due for a refresh, or 0 for never.
func (c *Cache) RefreshAt(key string, reply *l2.Reply) localcache.Instant {
	if c.Refresher == nil || reply.State != l2.Held || reply.TTL <= 0 { // no TTL, or an unknown TTL
		return 0
	}
	original := c.Expiry.TTL
	if c.Origins != nil {
		original = c.Origins.TTL(c.View.Key(key), reply.Fetched, reply.TTL)
	}
	return reply.Fetched.Add(reply.TTL - c.Expiry.RefreshWindow(original))
}

// InputDeadline returns when a derived value expires because of one input: at the input's deadline, or when its refresh
// is due. Only a read of the input starts that refresh, and hits of the derived value read no input. While the refresh
// is overdue, the derived value is computed once per MaxStaleness.
func (c *Cache) InputDeadline(record *Record, deadline localcache.Instant) localcache.Instant {
	if record.At == 0 {
		return deadline
	}
	return min(deadline, max(record.At, localcache.Now().Add(c.Switches.Staleness)))
}
