package localcache

import (
	"sync/atomic"
	"unsafe"
)

// entry is one allocation: the header and the value inline.
type entry[V any] struct {
	header header
	value  V
}

// value returns the address of the value that follows the header in its entry. The header has 64 bytes, so no value
// type needs padding before it.
func (h *header) value() unsafe.Pointer { return unsafe.Add(unsafe.Pointer(h), unsafe.Sizeof(*h)) }

// header fills one CPU cache line. It is immutable except for its list pointers and hit count.
type header struct {
	hi, lo   uint64  // the key
	origin   origin  // the Redis server (shard) that the value came from, and its epoch at the fetch
	deadline Instant // not served at or after it

	newer, older *header // links of the LRU window's list; nil outside the window

	// seen holds the fill time and, in the low bits, the hits not yet reported to ristretto. Reads count without a
	// lock; a lost hit is harmless.
	seen atomic.Uint64

	view   uint32
	weight uint32 // what the budget is charged, in units of weightUnit
}

const (
	hitBits = 2
	maxHits = 1<<hitBits - 1

	weightUnit = 8

	// maxCost is the most that one entry can be charged.
	maxCost = weightUnit * (1<<30 - 1)
)

func weightOf(cost int64) uint32 { return uint32((cost + weightUnit - 1) / weightUnit) }

func (h *header) key() Key        { return Key{hi: h.hi, lo: h.lo} }
func (h *header) cost() int64     { return int64(h.weight) * weightUnit }
func (h *header) filled() Instant { return Instant(h.seen.Load() >> hitBits) }
func (h *header) hits() int       { return int(h.seen.Load() & maxHits) }

// hit counts a hit. The count saturates, so the readers of a hot key do not write to its cache line.
func (h *header) hit() {
	if seen := h.seen.Load(); seen&maxHits != maxHits {
		h.seen.Store(seen + 1)
	}
}

// takeHits subtracts up to limit hits from the count, and returns how many it subtracted.
func (h *header) takeHits(limit uint64) int {
	seen := h.seen.Load()
	taken := min(seen&maxHits, limit)
	if taken > 0 {
		h.seen.Store(seen - taken)
	}
	return int(taken)
}

// An origin says which Redis server an entry came from, and when. The low bits are the index of the server's [Shard],
// and the others are the shard's epoch at the fetch.
type origin uint64

const (
	shardBits = 16
	maxShards = 1 << shardBits
)

func originOf(epoch uint64, shard uint32) origin { return origin(epoch<<shardBits | uint64(shard)) }

func (o origin) epoch() uint64 { return uint64(o) >> shardBits }
func (o origin) shard() int    { return int(o % maxShards) }
