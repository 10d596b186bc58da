package inflight

import "github.com/go-nearcache/nearcache/localcache"

// OwnInvalidations are the invalidations that a load causes on its own node: up to three pushes, and one local eviction.
// They evict as any others do, but the statistics do not count them as writes.
type OwnInvalidations uint32

const (
	ownPush     OwnInvalidations = 1
	ownEviction OwnInvalidations = 4
)

// The echoes of each kind of load.
const (
	NoInvalidations       OwnInvalidations = 0
	LoadInvalidations                      = 2*ownPush + ownEviction // the lease and the result
	RefreshInvalidations                   = ownPush + ownEviction   // the result
	ElectionInvalidations                  = 2 * ownPush             // the key beside the item is set and deleted
)

// ExcludeFromStats replaces the echoes that are to come for a key. Call it before the commands are sent.
func (p *MissPredictor) ExcludeFromStats(k localcache.Key, own OwnInvalidations) {
	if g := p.get(k); g.own != own {
		g.own = own
		p.put(k, g)
	}
}

// TakeExcludedFromStats reports whether an invalidation is an expected echo, which is then no longer expected.
func (p *MissPredictor) TakeExcludedFromStats(k localcache.Key, cause localcache.Cause) bool {
	g := p.get(k)
	switch {
	case cause == localcache.Tracking && g.own&^ownEviction != 0:
		g.own -= ownPush
	case cause == localcache.Local && g.own&ownEviction != 0:
		g.own -= ownEviction
	default:
		return false
	}
	p.put(k, g)
	return true
}
