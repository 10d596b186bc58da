package dropin

import (
	"math"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Table holds replies in L1 for rueidis clients that do their own tracking. Their connections deliver replies and
// invalidations in order, so a Table needs none of the rules of a [Cache].
type Table struct {
	view     *localcache.View[*entry]
	keyBytes int64 // see bytesPerKey
}

// NewTable returns an empty table. name identifies it in the statistics of local, whose budget is maxBytes.
func NewTable(local *localcache.Cache, name string, maxBytes int64) *Table {
	return &Table{view: localcache.NewView[*entry](local, name), keyBytes: bytesPerKey(maxBytes)}
}

// Key returns the hash of a Redis key.
func (t *Table) Key(key string) localcache.Key { return t.view.Key(key) }

// Get returns the latest reply to a command, or nil. The reply is shared, and may have expired.
func (t *Table) Get(k localcache.Key, command string) *rueidis.RedisMessage {
	found, result := t.view.Get(k, localcache.Now(), math.MinInt64)
	if result != localcache.Hit {
		return nil
	}
	if reply := (*found).replyTo(command); reply != nil {
		return &reply.message
	}
	return nil
}

// Put stores the Message of a reply, if its Size fits. Calls for one key must not overlap.
func (t *Table) Put(k localcache.Key, command string, reply Reply, deadline localcache.Instant) {
	token := t.view.Token(k, reply.Shard)
	e, held := reserve(t.view, k, token, command, reply.Size, deadline, t.keyBytes)
	if e != nil {
		held.message = *reply.Message
		publish(t.view, k, token, e, held)
	}
}

// Invalidate evicts all replies about a key.
func (t *Table) Invalidate(k localcache.Key) { t.view.Invalidate(k, localcache.Tracking) }
