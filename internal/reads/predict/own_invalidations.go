package predict

import "github.com/go-nearcache/nearcache/localcache"

// OwnInvalidations counts the invalidations that a load causes on its own node, because its lease and its result are
// writes to Redis. It holds up to three invalidations from Redis, and one local eviction. They evict the key like any
// other invalidation, but the statistics must not report them as changes of the item.
type OwnInvalidations uint32

const (
	ownPush     OwnInvalidations = 1
	ownEviction OwnInvalidations = 4
)

// The invalidations that each kind of load causes on its own node.
const (
	NoInvalidations          OwnInvalidations = 0
	LoadInvalidations                         = 2*ownPush + ownEviction // the load writes a lease, and then its result
	RefreshInvalidations                      = ownPush + ownEviction   // a refresh writes only its result
	RefreshLockInvalidations                  = 2 * ownPush             // a refresh sets and deletes a lock key
)

// ExcludeFromStats announces the invalidations that this node's next commands will cause for a key, so that the
// statistics skip them. It replaces any earlier announcement. Call it before the commands are sent.
func (p *MissPredictor) ExcludeFromStats(k localcache.Key, own OwnInvalidations) {
	if g := p.get(k); g.own != own {
		g.own = own
		p.put(k, g)
	}
}

// TakeExcludedFromStats reports whether ExcludeFromStats has announced an invalidation, so that the statistics must
// skip it. Each announced invalidation is reported once.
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
