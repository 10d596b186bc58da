package dropin

import (
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// admission decides which misses fill L1. A fill costs extra commands, and is wasted if the entry is gone before its first hit.
//
// After two wasted fills in a row, a key must be read without an invalidation before it is filled again: once, and twice as often after each further waste. One hit resets that.
// While most fills of the client are wasted, unknown keys need such a read too. That covers workloads of many short-lived keys.
//
// The table is lossy and its updates race. A lost update costs one fill too many or too few.
type admission struct {
	debt  atomic.Int32 // wasted fills minus useful ones, from 0 to maxDebt
	slots [8192]atomic.Uint32
}

const (
	cautiousDebt, maxDebt = 16, 64
	maxWastes             = 7 // so a key needs at most 32 reads
)

// history is what admission knows of one key.
type history struct {
	wastes uint32 // in a row
	reads  uint32 // since the last fill or invalidation
	unused bool   // the last fill has not been hit
}

func (a *admission) slot(k localcache.Key) (slot *atomic.Uint32, tag uint32) {
	return &a.slots[k.Part(len(a.slots))], uint32(k.Twin().Part(1 << 16))
}

func (a *admission) load(k localcache.Key) (h history, known bool) {
	slot, tag := a.slot(k)
	word := slot.Load()
	if word>>16 != tag {
		return h, false
	}
	return history{wastes: word >> 8 & maxWastes, reads: word & 0xff, unused: word&(1<<15) != 0}, true
}

func (a *admission) store(k localcache.Key, h history) {
	slot, tag := a.slot(k)
	word := tag<<16 | min(h.wastes, maxWastes)<<8 | h.reads
	if h.unused {
		word |= 1 << 15
	}
	slot.Store(word)
}

// admit counts a miss, and reports whether it should fill. held says whether L1 has an entry of the key.
func (a *admission) admit(k localcache.Key, held bool) bool {
	h, _ := a.load(k)
	if h.unused && !held { // expired or evicted
		h = history{wastes: min(h.wastes+1, maxWastes)}
	}
	needed := uint32(1) << h.wastes >> 2
	if a.debt.Load() >= cautiousDebt {
		needed = max(needed, 1)
	}
	fills := h.reads >= needed
	if h.reads++; fills {
		h.reads = 0
	}
	a.store(k, h)
	return fills
}

// want makes the next miss of a key fill.
func (a *admission) want(k localcache.Key) { a.store(k, history{reads: 1}) }

// filled records a fill of an entry that has not been hit.
func (a *admission) filled(k localcache.Key) {
	h, _ := a.load(k)
	h.unused = true
	a.store(k, h)
}

// hit records the first hit of an entry.
func (a *admission) hit(k localcache.Key) {
	a.store(k, history{})
	if a.debt.Load() > 0 {
		a.debt.Add(-1)
	}
}

// wasted records a fill that will never be hit.
func (a *admission) wasted(k localcache.Key) {
	h, _ := a.load(k)
	a.store(k, history{wastes: h.wastes + 1})
	if a.debt.Load() < maxDebt {
		a.debt.Add(1)
	}
}

func (a *admission) invalidated(k localcache.Key) {
	switch h, known := a.load(k); {
	case h.unused:
		a.wasted(k)
	case known && h.reads > 0:
		a.store(k, history{wastes: h.wastes})
	}
}
