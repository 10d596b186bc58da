package inflight

import (
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// MissPredictor guesses which keys Redis does not hold. An invalidation does not say what changed, but those of a cached item mostly repeat
// one cycle: a deletion, a lease, a value. No guarantee rests on a guess, so keys may displace each other and updates may race.
// The zero value is ready.
type MissPredictor struct {
	slots [8192]atomic.Uint32 // a key's tag and its phase
}

// A phase is what a key probably holds.
type phase uint32

const (
	deleting phase = iota // nothing, and the push of this node's deletion is still to come
	missing               // nothing
	storing               // a lease or an old value, and the next push announces the new value
	held                  // a value

	phaseMask = 3
)

var phaseAfterPush = [...]phase{deleting: missing, missing: storing, storing: held, held: missing}

// slot returns a key's slot and its tag, which is never 0.
func (p *MissPredictor) slot(k localcache.Key) (slot *atomic.Uint32, tag uint32) {
	return &p.slots[k.Part(len(p.slots))], uint32(k.Twin().Part(1<<16)+1) * (phaseMask + 1)
}

// Invalidated records an invalidation, and whether it evicted an entry from L1.
func (p *MissPredictor) Invalidated(k localcache.Key, cause localcache.Cause, evicted bool) {
	slot, tag := p.slot(k)
	old := slot.Load()
	switch pushed := cause == localcache.Tracking; {
	case pushed && evicted:
		slot.Store(tag | uint32(missing))
	case pushed && old&^phaseMask == tag:
		slot.Store(tag | uint32(phaseAfterPush[old&phaseMask]))
	case evicted && old != tag|uint32(storing):
		slot.Store(tag | uint32(deleting))
	}
}

// Storing records that this node is about to store a value.
func (p *MissPredictor) Storing(k localcache.Key) {
	slot, tag := p.slot(k)
	slot.Store(tag | uint32(storing))
}

// Take reports whether Redis probably holds nothing for a key. It says so once, because the caller is about to find out.
func (p *MissPredictor) Take(k localcache.Key) bool {
	slot, tag := p.slot(k)
	old := slot.Load()
	return (old == tag|uint32(deleting) || old == tag|uint32(missing)) && slot.CompareAndSwap(old, 0)
}
