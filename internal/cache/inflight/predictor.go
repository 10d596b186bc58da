package inflight

import (
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// MissPredictor guesses which keys Redis does not hold. An invalidation does not say what changed, but those of a cached item mostly repeat
// one cycle: a deletion, a lease, a value. This node knows what its own commands leave behind, so it skips their pushes, however late they come.
// No guarantee rests on a guess, so keys may displace each other and updates may race. The zero value is ready.
type MissPredictor struct {
	slots [8192]atomic.Uint32 // see put
}

// A guess is what a key probably holds.
type guess struct {
	holds content
	due   uint32 // pushes of this node's commands that are still to come
	own   OwnInvalidations
}

type content uint32

const (
	unknown content = iota
	nothing
	lease
	value

	maxDue = 3 // a deletion, a lease and a value
)

var contentAfterPush = [...]content{nothing: lease, lease: value, value: nothing}

func tagOf(k localcache.Key) uint32 { return uint32(k.Twin().Part(1 << 16)) }

func (p *MissPredictor) get(k localcache.Key) guess {
	word := p.slots[k.Part(len(p.slots))].Load()
	if word>>7 != tagOf(k) {
		return guess{}
	}
	return guess{content(word >> 2 & 3), word & maxDue, OwnInvalidations(word >> 4 & 7)}
}

func (p *MissPredictor) set(k localcache.Key, holds content, due uint32) {
	p.put(k, guess{holds, due, p.get(k).own})
}

func (p *MissPredictor) put(k localcache.Key, g guess) {
	p.slots[k.Part(len(p.slots))].Store(tagOf(k)<<7 | uint32(g.own)<<4 | uint32(g.holds)<<2 | min(g.due, maxDue))
}

// Invalidated records an invalidation, and whether it evicted an entry from L1.
func (p *MissPredictor) Invalidated(k localcache.Key, cause localcache.Cause, evicted bool) {
	switch g, pushed := p.get(k), cause == localcache.Tracking; {
	case pushed && g.due > 0:
		p.set(k, g.holds, g.due-1)
	case pushed && evicted:
		p.set(k, nothing, 0)
	case pushed && g.holds != unknown:
		p.set(k, contentAfterPush[g.holds], 0)
	case evicted && (g.holds != value || g.due == 0): // this node deletes the key, unless it is storing a value
		p.set(k, nothing, 1)
	}
}

// Leasing records that this node is about to take a lease.
func (p *MissPredictor) Leasing(k localcache.Key) { p.set(k, lease, p.get(k).due+1) }

// Storing records that this node is about to store a value.
func (p *MissPredictor) Storing(k localcache.Key) { p.set(k, value, p.get(k).due+1) }

// Take reports whether Redis probably holds nothing for a key. It says so once, because the caller is about to find out.
func (p *MissPredictor) Take(k localcache.Key) bool {
	g := p.get(k)
	if g.holds == nothing {
		p.set(k, unknown, g.due)
	}
	return g.holds == nothing
}
