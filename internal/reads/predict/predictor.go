// Package predict guesses what a key holds in Redis, and which invalidations this node has caused itself.
//
// After an invalidation, MissPredictor guesses from the number of pushes whether Redis has deleted the key. If so, a
// Get skips its fetch, and sends SET NX, GET and PTTL in one pipeline. A wrong guess changes nothing in Redis, and the
// reply to GET counts as the fetch. Batches, tagged items, caches with MaxConcurrentLoads, reads from replicas, and
// servers that fail or refuse commands always fetch first. While Redis pauses writes, a wrong guess waits for at most
// RemoteTimeout, like any lease, and then loads without a lease. The node then stops guessing for the same time.
package predict

import (
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// MissPredictor guesses which keys Redis does not hold, so that a read can take its lease without a fetch. That saves
// each reload a round trip. Without the guess, the mean read is up to 20 % slower in a simulation with Redis 1 ms away.
//
// An invalidation from Redis (a push) does not say how its key has changed. But the pushes of a cached item mostly
// repeat one cycle: a deletion, a lease, a value. This node knows what its own commands leave in the key, so their
// pushes do not advance the cycle, however late they come.
//
// No guarantee rests on a guess, so keys may displace each other and updates may race. The zero value is ready.
type MissPredictor struct {
	slots [8192]atomic.Uint32 // each packs a guess and 16 bits of its key's hash: see put
}

// A guess is what a key probably holds in Redis.
type guess struct {
	holds content
	due   uint32 // invalidations that this node's own commands have caused, and that have not arrived
	own   OwnInvalidations
}

type content uint32

const (
	unknown content = iota
	nothing
	lease
	value

	maxDue = 3 // one push each for a deletion, a lease and a value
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
	// A local eviction means that this node deletes the key, unless the node is storing a value.
	case evicted && (g.holds != value || g.due == 0):
		p.set(k, nothing, 1)
	}
}

// Leasing records that this node is about to take a lease.
func (p *MissPredictor) Leasing(k localcache.Key) { p.set(k, lease, p.get(k).due+1) }

// Storing records that this node is about to store a value.
func (p *MissPredictor) Storing(k localcache.Key) { p.set(k, value, p.get(k).due+1) }

// Take reports whether Redis probably holds nothing for a key. It then forgets the guess, because the caller is about
// to learn what the key really holds.
func (p *MissPredictor) Take(k localcache.Key) bool {
	g := p.get(k)
	if g.holds == nothing {
		p.set(k, unknown, g.due)
	}
	return g.holds == nothing
}
