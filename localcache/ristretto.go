package localcache

import (
	"hash/maphash"
	"math"
	"runtime"
	"time"

	"github.com/dgraph-io/ristretto/v2"
)

// A store is the ristretto cache that holds the entries that have left the LRU window. It decides which entries are
// admitted and which are evicted.
//
// Only the maintenance goroutine calls a store, and never while it holds [Cache.mu]. So no caller waits for ristretto's
// queue, no call overlaps ristretto's Close, and ristretto's channels never cross the border of a synctest bubble.
type store struct {
	cache ristrettoCache

	burst    int  // how many accesses ristretto buffers
	reported int  // accesses since report last yielded to ristretto's goroutine
	closing  bool // Close is running, so ristretto's callbacks are not evictions
}

// ristrettoCache is a *ristretto.Cache[uint64, *header]. Go compiles a generic type again in every package that can
// reach it through fields. The interface keeps ristretto out of the packages that use a [Cache] or a [View].
type ristrettoCache interface {
	Get(key uint64) (*header, bool)
	Set(key uint64, e *header, cost int64) bool
	Del(key uint64)
	IterValues(visit func(*header) (stop bool))
	MaxCost() int64
	RemainingCost() int64
	UpdateMaxCost(int64)
	Wait()
	Close()
}

const (
	// countersPerEntry is the most counters in a row of ristretto's frequency sketch for each entry. Rounding leaves at
	// least half of them. Keys that collide in one row collide in all four, so fewer counters lose hits.
	countersPerEntry = 20

	// These are ristretto's allocations, which TestBudget checks: its queue and shards, one entry's slots in its two
	// maps, and one entry's counters on average.
	storeFixedBytes   = 290 << 10
	storeEntryBytes   = 150
	storeCounterBytes = 45

	// probeKey is the dummy key that shrink offers to make ristretto evict.
	probeKey = 0

	// maxFutileProbes is how often in a row ristretto may reject probeKey before shrink gives up.
	maxFutileProbes = 1000
)

// numCounters returns ristretto's NumCounters. ristretto rounds its sketch and its Bloom filter up to powers of two,
// and 13/16 of a power of two just fills the filter.
func numCounters(planned int) int64 { return powerOfTwoUpTo(countersPerEntry*int64(planned)) * 13 / 16 }

// storeBytes returns the heap of a ristretto cache that was sized for planned entries and has held at most peak
// entries. The peak counts, because Go's maps do not shrink.
func storeBytes(planned, peak int) int64 {
	counters := numCounters(planned)
	sketch := 2 * powerOfTwoUpTo(2*counters-1)         // 4 rows of 4 bits a counter, rounded up
	doorkeeper := powerOfTwoUpTo(2*counters*96/10) / 8 // a Bloom filter of 9.6 bits a counter, rounded up
	return storeFixedBytes + sketch + doorkeeper + storeEntryBytes*int64(peak)
}

// openStore returns an empty store with counters for planned entries. It calls onExit for each entry that leaves,
// possibly more than once.
func openStore(planned int, onExit func(*header, removalReason)) *store {
	buffered := min(planned/32, 64)
	if planned < 512 { // A small cache would replace all its entries before a larger buffer of accesses is full.
		buffered = 1
	}
	s := &store{burst: 3 * buffered}
	seed := maphash.MakeSeed() // a new seed makes different keys share counters: see rebuildAfterFills
	notify := func(e *header, why removalReason) {
		if e != nil && !s.closing {
			onExit(e, why)
		}
	}
	cache, err := ristretto.NewCache(&ristretto.Config[uint64, *header]{
		NumCounters:            numCounters(planned),
		MaxCost:                math.MaxInt64,
		BufferItems:            int64(buffered),
		IgnoreInternalCost:     true,
		TtlTickerDurationInSec: math.MaxInt64 / int64(time.Second), // entries have their own deadlines
		KeyToHash:              func(key uint64) (uint64, uint64) { return maphash.Comparable(seed, key), 0 },
		OnReject:               func(item *ristretto.Item[*header]) { notify(item.Value, removedRejected) },
		OnExit:                 func(e *header) { notify(e, removedCapacity) },
	})
	if err != nil {
		panic("localcache: " + err.Error()) // only if a size above is not positive
	}
	s.cache = cache
	return s
}

// storeKey folds the key to the 64 bits that ristretto knows. If two keys collide, one evicts the other.
func (k Key) storeKey() uint64 { return k.lo ^ k.hi*goldenRatio }

// report counts one access of a key. ristretto drops accesses while its buffers are full, so report yields to the
// goroutine that drains them.
func (s *store) report(key uint64) {
	s.cache.Get(key)
	s.reported++
	if s.reported == s.burst {
		s.reported = 0
		runtime.Gosched()
	}
}

// apply deletes entries, offers others for admission, and returns when ristretto has decided. The batches are far
// shorter than ristretto's queue, which therefore neither blocks nor drops.
func (s *store) apply(deleted, offered []*header) {
	for _, e := range deleted {
		s.cache.Del(e.key().storeKey())
	}
	for _, e := range offered {
		s.cache.Set(e.key().storeKey(), e, e.cost())
	}
	s.cache.Wait()
}

// shrink makes ristretto evict until it exceeds its MaxCost by no more than tolerance. ristretto evicts only to admit a
// key. So shrink offers a dummy key of cost 0, and raises its frequency until ristretto evicts for it.
//
// ristretto does not promise that, so shrink gives up if nothing is evicted. The next new entry then makes room.
func (s *store) shrink(tolerance int64) {
	for futile := 0; futile < maxFutileProbes && s.cache.RemainingCost() < -tolerance; {
		before := s.cache.RemainingCost()
		for range 16 {
			s.report(probeKey)
		}
		s.cache.Set(probeKey, nil, 0)
		s.cache.Del(probeKey)
		s.cache.Wait()
		futile++
		if s.cache.RemainingCost() > before {
			futile = 0
		}
	}
}

// close stops ristretto's goroutines.
func (s *store) close() {
	s.closing = true
	s.cache.Close()
}
