package replica

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// A MinWatermark is the lowest watermark at which a replica may be read. It only rises.
type MinWatermark struct{ instant atomic.Int64 }

// Load returns the minimum watermark.
func (m *MinWatermark) Load() localcache.Instant { return localcache.Instant(m.instant.Load()) }

// Raise raises the minimum watermark, unless it is higher already.
func (m *MinWatermark) Raise(to localcache.Instant) {
	for before := m.instant.Load(); before < int64(to) && !m.instant.CompareAndSwap(before, int64(to)); before = m.instant.Load() {
	}
}

// NextTick returns the earliest watermark that covers every write up to now. It is one tick ahead of the clock, because
// a watermark equal to the clock may be from earlier in the same tick.
func NextTick() localcache.Instant { return localcache.Now() + 1 }

// MinWatermarks keep a replica from returning anything older than this node has read or written at the primary. They
// record, by key hash, the watermark that a replica must reach before it is read. A hash collision only sends a read to
// the primary. A nil *MinWatermarks records nothing.
type MinWatermarks struct {
	seed  maphash.Seed
	all   MinWatermark
	byKey [1 << 16]MinWatermark
}

// NewMinWatermarks returns minimum watermarks at 0.
func NewMinWatermarks() *MinWatermarks { return &MinWatermarks{seed: maphash.MakeSeed()} }

func (m *MinWatermarks) at(prefix, key string) *MinWatermark {
	var h maphash.Hash
	h.SetSeed(m.seed)
	_, _ = h.WriteString(prefix)
	_, _ = h.WriteString(key)
	return &m.byKey[h.Sum64()%uint64(len(m.byKey))]
}

// Of returns the minimum watermark of the key prefix+key.
func (m *MinWatermarks) Of(prefix, key string) localcache.Instant {
	return max(m.all.Load(), m.at(prefix, key).Load())
}

// Raise records that this node has just read or written a key at its primary.
func (m *MinWatermarks) Raise(key string) {
	if m != nil {
		m.at("", key).Raise(NextTick())
	}
}

// RaiseAll is Raise for every key.
func (m *MinWatermarks) RaiseAll() {
	if m != nil {
		m.all.Raise(NextTick())
	}
}
