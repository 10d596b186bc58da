package simulation

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"pgregory.net/rapid"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A bystander is another program's key. No call names it.
type bystander struct {
	key     string
	cache   int // whose prefix it has, or noCache
	expires bool
}

const (
	noCache        = -1
	bystanderValue = "the only copy"
)

// The mirror's prefix has no bystander, because the mirror would list it.
var bystanders = []bystander{
	{prefixOf(0) + "0:cart", 0, false},
	{prefixOf(0) + "session", 0, true},
	{prefixOf(1) + "0:cart", 1, true},
	{prefixOf(1) + "queue", 1, false},
	{cacheNames[0] + "-settings", noCache, false},
	{"session:ada", noCache, true},
}

func isBystander(key string) bool {
	return slices.ContainsFunc(bystanders, func(b bystander) bool { return b.key == key })
}

func (w *world) plantBystanders() {
	for _, b := range bystanders {
		args := []string{b.key, bystanderValue}
		if b.expires {
			args = append(args, "EX", "86400")
		}
		if _, err := w.redisServer.Do("SET", args...); err != nil {
			panic(err)
		}
	}
}

// harmedBystanders returns those that have lost their value, or have gained or lost a TTL.
func (w *world) harmedBystanders() (harmed []bystander) {
	for _, b := range bystanders {
		value, _ := w.redisServer.Do("GET", b.key)
		ttl, _ := w.redisServer.Do("PTTL", b.key)
		if expires := ttl != int64(-1); value != bystanderValue || expires != b.expires {
			harmed = append(harmed, b)
		}
	}
	return harmed
}

// checkBystanders excuses only FLUSHALL, and a Clear or InvalidatePrefix of the bystander's own prefix.
func checkBystanders(h *history) string {
	for _, b := range h.harmed {
		deletesIt := func(c *call) bool {
			byPrefix := c.do == clearCache || c.do == invalidatePrefix
			return c.do == flushRedis || byPrefix && c.cache == b.cache
		}
		if !slices.ContainsFunc(h.calls, deletesIt) {
			return fmt.Sprintf("no call has named the key %q, and it is deleted or changed", b.key)
		}
	}
	return ""
}

// drawOverflows lets some cuts overflow the queue. Few do, because one such cut costs as much as several runs.
func drawOverflows(t *rapid.T, steps []step) []step {
	for i := range steps {
		steps[i].overflows = steps[i].do == cut && oneIn(t, 16)
	}
	return steps
}

// queueBytes replaces the size of the queue of pending deletions. A key of the real size would cost half of a search's
// CPU time. This size still exceeds a message of the bus.
const queueBytes = 4 << 20

func init() { l2.DeletionLimit.Bytes = queueBytes }

// unqueueableKey has more bytes than the queue of pending invalidations holds.
var unqueueableKey = sync.OnceValue(func() string { return strings.Repeat("0", queueBytes) + "999" })

// overflowQueue invalidates an item that does not fit into the queue of a node that is cut off.
func (w *world) overflowQueue(n *node) {
	if w.keyed {
		return // no int is that long
	}
	if w.bus { // no message holds the key, so the node announces a flush
		defer w.beginEvent(flushNode, everyNode)()
	}
	_ = n.caches[0].Load().Invalidate(w.ctx, unqueueableKey()) // it is meant to fail
}
