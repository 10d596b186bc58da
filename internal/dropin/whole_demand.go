package dropin

import (
	"context"
	"strings"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/localcache"
)

// A key is copied once its misses since its last invalidation have cost about as much as the copy will, in Redis's time
// and in L1's memory. So a wasted copy costs little, and a key that changes often, or is rarely read, is not copied.
const (
	bytesPerMiss = 512 // of a copy; the reply to one miss takes about 200 bytes of L1

	smallCopy = 5 * perCommand             // three commands for the price, one page, and the TTLs of its fields
	minPrice  = int64(smallCopy / perMiss) // in misses, which earn the allowance that much
)

// A demand counts the misses of the key that has most of them, among the keys that share it. The lock of the key guards
// it.
type demand struct {
	key    localcache.Key
	token  localcache.Token // an invalidation ends it, and with it the count
	misses int64
	price  int64 // the misses that a copy costs, as far as known
}

func (s *missStripe) demandOf(k localcache.Key) *demand {
	const stripes = len(missTable{})
	return &s.demands[k.Part(stripes*len(s.demands))/stripes]
}

// count counts a miss, and reports whether the misses of its key have paid for a copy.
func (d *demand) count(m *Miss) (paid bool) {
	if d.key != m.hash {
		d.misses--
		if d.misses > 0 {
			return false
		}
		*d = demand{key: m.hash}
	}
	if !d.token.Current() {
		// The cause of a high price may have ended, as a slot migration does. Only another attempt can show that, so
		// the lost misses pay the price off.
		d.price = max(d.price-d.misses, 0)
		d.token, d.misses = m.token, 0
	}
	d.misses++
	return d.misses >= max(d.price, minPrice)
}

// A copier runs the node's fetches of copies in the background, one at a time.
type copier struct {
	work background.Work
	busy atomic.Bool
}

func (c *copier) open() { c.work.Init(nil, context.Canceled) }

// tryStart runs fetch, unless another one is running or the copier is closed.
func (c *copier) tryStart(fetch func(context.Context)) {
	if !c.busy.CompareAndSwap(false, true) || !c.work.Begin() {
		return
	}
	go func() {
		defer c.work.End()
		defer c.busy.Store(false)
		fetch(c.work.WithValues(context.Background()))
	}()
}

func (c *copier) close() {
	c.work.Cancel()
	_ = c.work.Close(context.Background(), 0) // it fails only if its context ends
}

// countHeldBack is countDemand for a reply that L1 holds. It counts only if the key's other misses may have held the
// reply back, because a copy does not help after a lock.
func (c *Cache) countHeldBack(stripe *missStripe, e *entry, m *Miss, reply *Reply) {
	byMisses := e.more.Load() != nil && e.order.observed.get() > c.clock.barrier.Load()
	if byMisses && e.wholeOf(m.part, m.began, m.ttl) == nil {
		c.countDemand(stripe, m, reply)
	}
}

// countDemand counts a reply if a copy of its key would have saved the miss. It starts the copy if that is due. The
// caller holds the lock of the key.
func (c *Cache) countDemand(stripe *missStripe, m *Miss, reply *Reply) {
	if reply == nil || !m.part.hasUsualType(reply) {
		return
	}
	d := stripe.demandOf(m.hash)
	if !d.count(m) || c.copier.busy.Load() || !c.mayStore(m) || !c.hasAllowanceForCopy() {
		return
	}
	key, of, ttl, paid := strings.Clone(m.Key), m.part.of(), m.ttl, d.misses
	c.copier.tryStart(func(ctx context.Context) {
		fetch := c.newWholeFetch(key, of, ttl)
		price, spent := fetch.run(ctx, paid)

		stripe.Lock()
		defer stripe.Unlock()
		if d.key != fetch.miss.hash {
			return
		}
		d.price = price
		if spent {
			d.misses = 0
		}
	})
}
