package replica

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Floor is the lowest watermark at which a replica may be read. It only rises.
type Floor struct{ instant atomic.Int64 }

// Load returns the floor.
func (f *Floor) Load() localcache.Instant { return localcache.Instant(f.instant.Load()) }

// Raise raises the floor, unless it is higher already.
func (f *Floor) Raise(to localcache.Instant) {
	for before := f.instant.Load(); before < int64(to) && !f.instant.CompareAndSwap(before, int64(to)); before = f.instant.Load() {
	}
}

// NextTick returns the earliest watermark that covers everything so far. A watermark equal to the clock may be from earlier in the same tick.
func NextTick() localcache.Instant { return localcache.Now() + 1 }

// Floors keep a replica from returning anything older than this node has read or written at the primary. Keys share floors by hash.
// A floor that is too high costs one read at the primary. Nil Floors record nothing.
type Floors struct {
	seed  maphash.Seed
	all   Floor
	byKey [1 << 16]Floor
}

// NewFloors returns floors at 0.
func NewFloors() *Floors { return &Floors{seed: maphash.MakeSeed()} }

func (f *Floors) at(prefix, key string) *Floor {
	var h maphash.Hash
	h.SetSeed(f.seed)
	_, _ = h.WriteString(prefix)
	_, _ = h.WriteString(key)
	return &f.byKey[h.Sum64()%uint64(len(f.byKey))]
}

// Of returns the floor of the key prefix+key.
func (f *Floors) Of(prefix, key string) localcache.Instant {
	return max(f.all.Load(), f.at(prefix, key).Load())
}

// Raise records that this node has just read or written a key at its primary.
func (f *Floors) Raise(key string) {
	if f != nil {
		f.at("", key).Raise(NextTick())
	}
}

// RaiseAll is Raise for every key.
func (f *Floors) RaiseAll() {
	if f != nil {
		f.all.Raise(NextTick())
	}
}
