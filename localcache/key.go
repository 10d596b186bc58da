package localcache

import "math/bits"

// Key is the 128-bit hash of a user's key under the seeds of one [View]; see [View.Key]. Keys are comparable and can be
// kept and reused, but mean nothing to another view or another process.
//
// Every read verifies both halves, so two keys share an entry only if all 128 bits collide. With 64 bits, a cache of a
// hundred million keys would serve a wrong value with a probability of about 1 in 3,700.
type Key struct {
	hi, lo uint64
}

// Part maps the key to one of n partitions, for callers that stripe their own locks. n must be a power of two.
func (k Key) Part(n int) int {
	// Use the high bits of hi, because the low bits select the key's invalidation counter (Cache.stripes). Otherwise
	// the keys of one partition would crowd into a few counters.
	return int(k.hi>>48) & (n - 1)
}

// Twin returns a key for the same user key in a second view, without hashing it again. The two keys do not collide.
func (k Key) Twin() Key { return Key{hi: bits.RotateLeft64(k.hi, 32), lo: ^k.lo} }

// Derive returns a distinct key of the same view for each n, for callers with several namespaces in one view. n must
// not be 0.
func (k Key) Derive(n uint64) Key {
	// Multiplying by an odd number is a bijection, so different values of n give different results in both halves.
	return Key{hi: k.hi ^ n*0x9e3779b97f4a7c15, lo: k.lo ^ n*0xd1342543de82ef95}
}
