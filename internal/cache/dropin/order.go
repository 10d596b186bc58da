package dropin

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A reply from Redis can show the program a write whose invalidation is still on its way. From then on, L1 must not answer from before that write. Three stamps ensure that:
//
//   - The barrier is when the last synchronizing command returned. It applies to all keys.
//   - The floor of an entry is when Redis last returned something new about its key.
//   - The cover of a cached reply says that it includes every write before that stamp.
//
// L1 serves a reply only if its cover has reached both the barrier and the floor. A cover rises to the watermark, since the entry would have been evicted otherwise. It also
// rises when Redis returns the same reply again. Until then, reads go to Redis. They never wait for the tracking connection.
//
// A negative cover is suspended: it rises only to a stamp after its absolute value. That works like a floor for one reply.

// A stamp is a reading of the clock of localcache, made unique. It is later than everything that happened before it was taken, even within one tick.
type stamp = int64

// order holds the stamps that no entry holds.
type order struct {
	barrier atomic.Int64 // every hit reads it
	_       [56]byte

	stamping sync.Mutex
	last     atomic.Int64 // the latest stamp
	toll     toll         // guarded by stamping

	stripes [64]stripe
}

// A stripe serializes the changes to the entries of its keys.
type stripe struct {
	sync.Mutex
	watches map[localcache.Key]*watch
}

// A watch is shared by the running misses of one key.
type watch struct {
	misses int
	filler *Miss        // the latest miss that fills
	floor  atomic.Int64 // as in an entry, which the key may lack
}

func (o *order) lock(k localcache.Key) *stripe {
	s := &o.stripes[k.Part(len(o.stripes))]
	s.Lock()
	return s
}

func (o *order) stamp() stamp {
	o.stamping.Lock()
	defer o.stamping.Unlock()
	return o.next()
}

func (o *order) next() stamp {
	next := max(stamp(localcache.Now()), o.last.Load()) + 1
	o.last.Store(next)
	return next
}

func raise(cover *atomic.Int64, to stamp) {
	for before := cover.Load(); max(before, -before) < to && !cover.CompareAndSwap(before, to); before = cover.Load() {
	}
}

// suspend needs the lock of the key's stripe. It may undo a concurrent raise, which the next read repeats.
func suspend(cover *atomic.Int64, until stamp) { cover.Store(min(cover.Load(), -until)) }

// Synchronize makes later reads see every write that Redis has executed so far, unless Config.Unordered is set.
func (r *Cache) Synchronize() {
	if r.config.Unordered {
		return
	}
	r.stamping.Lock()
	barrier := r.next()
	r.barrier.Store(barrier)
	warns := r.toll.takesMostHits(r)
	r.stamping.Unlock()
	r.fences.afterBarrier(r.config.Servers.All(), barrier)
	if warns {
		r.config.Servers.Logger.WarnContext(usercode.Advice(context.Background()),
			"nearcache: ordering takes most hits: reads right after a lock, pop, script, transaction or message go to Redis: "+
				"if no read depends on such a command, as with a rate limiter, add the prefix of its keys or channel to Options.UnorderedPrefixes")
	}
}

// A toll compares the hits with the reads that barriers have sent to Redis.
type toll struct {
	barriers      int
	hits, ordered uint64 // at the last comparison
	reported      bool
}

// takesMostHits counts a barrier, and reports true at most once. A comparison spans many barriers, so that one burst of reads does not decide it.
func (t *toll) takesMostHits(r *Cache) bool {
	const span = 128
	if t.barriers++; t.reported || t.barriers%span != 0 {
		return false
	}
	hits, ordered := max(r.Counts().Hits, t.hits), r.counts.ordered.Load()
	t.reported = ordered-t.ordered > max(hits-t.hits, span/2)
	t.hits, t.ordered = hits, ordered
	return t.reported
}

// outOfOrder records that a reply with this cover did not answer a read, because the watermark of s is older than needed.
func (r *Cache) outOfOrder(s *servers.Server, cover, needed stamp) {
	if cover < r.barrier.Load() && stamp(s.Shard.AsOf()) < r.barrier.Load() {
		r.counts.ordered.Add(1)
	}
	r.fences.afterMiss(s, needed)
}

// observe records that Redis has returned something about a key, which L1 does not store.
func (r *Cache) observe(key string) {
	k := r.view.Key(key)
	s := r.lock(k)
	defer s.Unlock()
	if e, _ := r.peek(k); e != nil {
		e.floor.Store(r.stamp())
	}
	if w := s.watches[k]; w != nil {
		w.floor.Store(r.stamp())
	}
}

// peek returns the entry of a key without counting a lookup. An entry that is not live has expired, or belongs to an earlier epoch.
func (r *Cache) peek(k localcache.Key) (e *entry, live bool) {
	if found, info, ok := r.view.PeekValue(k); ok {
		return *found, info.State == localcache.Servable
	}
	return nil, false
}

// required returns the cover that the replies of an entry need.
func (r *Cache) required(e *entry) stamp { return max(r.barrier.Load(), e.floor.Load()) }

// catchUp raises a cover of an entry to the watermark of its server, and reports whether the entry was true at that time. The caller has read the watermark just before.
func (r *Cache) catchUp(k localcache.Key, e *entry, cover *atomic.Int64, watermark localcache.Instant) bool {
	if stamp(watermark) < r.required(e) {
		return false
	}
	if current, live := r.peek(k); current != e || !live {
		return false
	}
	raise(cover, stamp(watermark))
	return true
}
