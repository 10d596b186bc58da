package inflight

import "github.com/go-nearcache/nearcache/localcache"

// Echoes are the invalidations that a load causes on its own node: up to three pushes, and one local eviction.
// They evict as any others do, but the statistics do not count them as writes.
type Echoes uint32

const (
	pushEcho  Echoes = 1
	localEcho Echoes = 4
)

// The echoes of each kind of load.
const (
	NoEchoes       Echoes = 0
	LoadEchoes            = 2*pushEcho + localEcho // the lease and the result
	RefreshEchoes         = pushEcho + localEcho   // the result
	ElectionEchoes        = 2 * pushEcho           // the key beside the item is set and deleted
)

// Expect replaces the echoes that are to come for a key. Call it before the commands are sent.
func (p *MissPredictor) Expect(k localcache.Key, echoes Echoes) {
	if g := p.get(k); g.echoes != echoes {
		g.echoes = echoes
		p.put(k, g)
	}
}

// TakeEcho reports whether an invalidation is an expected echo, which is then no longer expected.
func (p *MissPredictor) TakeEcho(k localcache.Key, cause localcache.Cause) bool {
	g := p.get(k)
	switch {
	case cause == localcache.Tracking && g.echoes&^localEcho != 0:
		g.echoes -= pushEcho
	case cause == localcache.Local && g.echoes&localEcho != 0:
		g.echoes -= localEcho
	default:
		return false
	}
	p.put(k, g)
	return true
}
