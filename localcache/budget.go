package localcache

import "math/bits"

// A budget divides MaxBytes. The invalidation counters (Cache.stripes) and the record of recent invalidations take a
// fixed part. The rest, capacity, is for entries and for the tables that grow with them.
type budget struct {
	stripes  int64
	capacity int64
}

const stripeBytes = 8

func newBudget(maxBytes int64) budget {
	b := budget{stripes: min(max(powerOfTwoUpTo(maxBytes/1024), 1024), 65536)}
	b.capacity = maxBytes - b.stripes*stripeBytes - recentBytes
	return b
}

// Reserve charges the budget for memory that the caller holds outside the entries. A negative number releases it. An
// eighth of the budget always remains for entries.
func (c *Cache) Reserve(bytes int64) {
	c.reserved.Add(bytes)
	if bytes > 0 {
		c.drainRequests.Give()
	}
}

// ReserveLazily is [Cache.Reserve] without waking the maintenance goroutine. It is for a runtime.AddCleanup function,
// which must not wake a goroutine of a testing/synctest bubble. Entries are evicted when that goroutine next runs.
func (c *Cache) ReserveLazily(bytes int64) { c.reserved.Add(bytes) }

// SetMaxBytes changes Options.MaxBytes. Entries above a smaller budget are evicted in the background. The fixed tables
// keep their size, and count against the new budget.
func (c *Cache) SetMaxBytes(maxBytes int64) error {
	if err := (Options{MaxBytes: maxBytes}).validate(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.budget.capacity = max(maxBytes-c.budget.stripes*stripeBytes-recentBytes, 0)
	c.maxBytes = maxBytes
	c.drainRequests.Give()
	return nil
}

// tables returns the bytes of the bookkeeping that grows with the entries: the index, the fingerprints of removed keys,
// and ristretto's own tables. The caller holds mu.
func (c *Cache) tables() int64 {
	return c.index.bytes() + c.window.rejected.bytes() + c.window.evicted.bytes() + storeBytes(c.planned, c.peak)
}

// fixed is the part of MaxBytes that no entry can use. The caller holds mu.
func (c *Cache) fixed() int64 {
	return c.maxBytes - c.budget.capacity + c.reserved.Load() + c.tables()
}

// capacity returns the bytes that entries may use. The caller holds mu.
func (c *Cache) capacity() int64 { return max(c.maxBytes-c.fixed(), c.budget.capacity/8) }

// room splits the capacity in two. The maintenance goroutine evicts until the entries fit into room. slack holds the
// fills that arrive before that goroutine runs. The caller holds mu.
func (c *Cache) room() (room, slack int64) {
	const slackShare = 64
	capacity := c.capacity()
	return capacity - capacity/slackShare, capacity / slackShare
}

func powerOfTwoUpTo(n int64) int64 { return 1 << (bits.Len64(uint64(n)) - 1) }

// allocated returns the allocator's size class for an object of n bytes. Growing a slice rounds its capacity up to that
// class.
func allocated(n int) int64 {
	return int64(cap(append([]byte(nil), make([]byte, n)...)))
}

// used is the memory of the entries, including deleted ones that ristretto still holds. The caller holds mu.
func (c *Cache) used() int64 { return c.bytes + c.backlog.deletedBytes }

func (c *Cache) averageCost() int64 { return c.bytes / int64(max(c.entries, 1)) }
