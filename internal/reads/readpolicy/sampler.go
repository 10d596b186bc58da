package readpolicy

import (
	"math"
	"math/bits"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Sampler selects a fraction of all reads. The zero Sampler selects none.
type Sampler uint64

// NewSampler returns a Sampler for a rate from 0 to 1.
func NewSampler(rate float64) Sampler {
	if rate >= 1 {
		return math.MaxUint64
	}
	return Sampler(rate * (1 << 64))
}

// Picks reports whether a read is in the sample. It runs on the hit path, so it hashes the read's start time instead of
// using a random generator. The key separates the reads of one GetMany, which start together. The mixing step and its
// constants are wyhash's.
func (s Sampler) Picks(k localcache.Key, began localcache.Instant) bool {
	if s == 0 {
		return false
	}
	x := uint64(began) ^ uint64(k.Part(1<<16))<<48
	high, low := bits.Mul64(x^0xa0761d6478bd642f, x^0xe7037ed1a0b428db)
	return Sampler(high^low) <= s
}
