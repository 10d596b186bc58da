package dropin

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/tracking"
)

// SplitMany returns the keys of MGET or JSON.MGET, and the command for one of them. For other commands it returns
// nothing.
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

// OneSlot reports whether all keys are in one cluster slot, so that one command can name them. Outside a cluster it is
// always true.
func (c *Cache) OneSlot(keys []string) bool {
	if !c.servers.Slotted() {
		return true
	}
	slot := tracking.Slot(keys[0])
	return !slices.ContainsFunc(keys[1:], func(key string) bool { return tracking.Slot(key) != slot })
}

// TracksAll reports whether Redis sends invalidations for all keys.
func (c *Cache) TracksAll(keys []string) bool { return allUnder(keys, c.servers.Tracked()) }

// LookupMany returns the cached replies for the keys of an MGET, which are in one slot. It returns nil unless L1 has
// all replies, and all were true at the same time. each is the equivalent command for one key, with a placeholder for
// the key at each[1].
func (c *Cache) LookupMany(ctx context.Context, each, keys []string, q *Query) ([]*CachedReply, error) {
	const onStack = 32 // on the heap, the candidates add a sixth to a hit of 20 keys
	candidates := slices.Grow(make([]candidate, 0, onStack), len(keys))[:len(keys)]
	for i, key := range keys {
		k := c.view.Key(key)
		value, result := c.view.Get(k, q.Began, q.NotBefore)
		found := &candidates[i]
		found.key, found.hash = key, k
		err := c.lookAgain(found, q, value, result)
		if found.entry == nil {
			c.refuse(candidates[:i])
			return nil, err
		}
		found.reply = found.entry.find(each, 1, q.Began)
		if found.reply == nil || !c.allows(ctx, found.reply, q) {
			c.refuse(candidates[:i+1])
			return nil, nil
		}
	}
	if !c.fromOneMoment(candidates) {
		c.refuse(candidates)
		return nil, nil
	}
	replies := make([]*CachedReply, len(candidates))
	for i := range candidates {
		replies[i] = c.serve(&candidates[i])
	}
	return replies, nil
}

func (c *Cache) refuse(candidates []candidate) { c.counts.refused.Add(uint64(len(candidates))) }

// fromOneMoment reports whether the replies may be served after the last lock (see order.go), and were all true at the
// same time, as MGET's atomicity requires. That holds if they arrived in one reply, or if L1 still holds them all at a
// watermark after the last change.
func (c *Cache) fromOneMoment(candidates []candidate) bool {
	first := candidates[0].reply
	arrived, confirmed := first.arrived.Load(), first.confirmed.get()
	together := arrived != 0 // 0 means that another reply or a lock returned during the fetch, so the age is unknown
	needed := c.clock.barrier.Load()
	for i := range candidates {
		e, reply := candidates[i].entry, candidates[i].reply
		together = together && reply.arrived.Load() == arrived && c.inOrder(e, reply)
		needed = max(needed, e.order.changed.get())
		confirmed = min(confirmed, reply.confirmed.get())
	}
	return together || confirmed >= needed || c.catchUp(needed, candidates...)
}

// BeginMany starts a miss for each key of an MGET. each is the command for one key.
//
// Each fill adds a PTTL, and the MGET hits only if L1 holds every key. So it fills all the keys that L1 lacks, or none.
func (c *Cache) BeginMany(each, keys []string, ttl time.Duration) []*Miss {
	c.counts.misses.Add(uint64(len(keys)))
	misses := lists.Map(keys, func(key string) *Miss { return c.newMiss(each, 1, key, ttl, true) })
	lacking := lists.Filter(misses, func(m *Miss) bool { return !c.holds(m) })
	unwanted := func(m *Miss) bool { return !c.admission.wants(m.hash, m.command) }
	mayFill := !slices.ContainsFunc(lacking, unwanted) && c.hasAllowanceFor(len(lacking))
	commands := 0
	for _, m := range misses {
		c.start(m, each, func() bool { return mayFill })
		if m.Fills {
			commands += m.extraCommands()
		}
	}
	c.allowance.spend(commands)
	return misses
}
