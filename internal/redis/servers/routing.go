package servers

import (
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A routing says which server owns which key. Where no owner is known and open, that is the unowned server of the pool. A published routing never changes.
type routing struct {
	only    *Server                  // it owns every key; nil in a cluster
	slots   *[tracking.Slots]*Server // in a cluster: the owner of each slot
	servers []*Server
}

// Of returns the server that owns the key prefix+key. The key has two parts so that nobody has to join them.
func (p *Pool) Of(prefix, key string) *Server {
	r := p.routing.Load()
	if r.slots == nil {
		return r.only
	}
	return r.slots[tracking.Slot(prefix, key)]
}

// ShardFor returns the shard under which L1 may keep an answer about a key, or nil if L1 must not keep it. The answer is direct if the server itself
// gave it, and no other that it redirected to.
//
// That is the shard of the server that answered, if the server still owns the key. If the key has moved meanwhile, a token from before the move has ended with
// its epoch, and one from after the move is refused here: see primaries.route. A node of a cluster must also have said on its link that it owns the slot: only
// then will the link tell that the slot is lost.
func (s *Server) ShardFor(key string, direct bool) *localcache.Shard {
	if owner := s.pool.Of("", key); !direct || owner != s && owner.Replica.Load() != s || !s.claims("", key) {
		return nil
	}
	return s.Shard
}

// All returns the servers that own something. Some may still be opened in the background.
func (p *Pool) All() []*Server { return p.routing.Load().servers }

// Every is All for whoever has to go through all keys. It fails while no server is known.
func (p *Pool) Every() ([]*Server, error) {
	all := p.All()
	if len(all) == 0 {
		return nil, errUnreached
	}
	return all, nil
}

var errUnreached = errors.New("nearcache: no server of Redis has been reached yet")

// routeOnly has one server own everything.
func (p *Pool) routeOnly(s *Server) { p.routing.Store(&routing{only: s, servers: []*Server{s}}) }

// Slotted reports whether the keys are divided into slots. Then all keys of one command must be in one slot.
func (p *Pool) Slotted() bool { return p.routing.Load().slots != nil }

// Uncovered returns the server that stands for missing owners if a key has no owner whose link is open. Otherwise it returns nil.
func (p *Pool) Uncovered() *Server {
	r := p.routing.Load()
	if p.primaries == nil || r.only != p.unowned && (r.slots == nil || !slices.Contains(r.slots[:], p.unowned)) {
		return nil
	}
	return p.unowned
}

// lostTo returns the servers that own less in the next routing.
func (r *routing) lostTo(next *routing) map[*Server]bool {
	lost := make(map[*Server]bool)
	switch {
	case r.slots == nil && r.only != nil && r.only != next.only:
		lost[r.only] = true
	case r.slots != nil:
		for slot, s := range r.slots {
			if s != next.slots[slot] {
				lost[s] = true
			}
		}
	}
	return lost
}

// A slotSet is a set of slots.
type slotSet [tracking.Slots / 64]uint64

func (s *slotSet) add(first, last int) {
	for slot := first; slot <= last; slot++ {
		s[slot/64] |= 1 << (slot % 64)
	}
}

func (s *slotSet) has(slot int) bool { return s[slot/64]&(1<<(slot%64)) != 0 }

func (s *slotSet) contains(other *slotSet) bool {
	for i := range s {
		if other[i]&^s[i] != 0 {
			return false
		}
	}
	return true
}

// ownedBy returns the slots of a node.
func ownedBy(topology tracking.Topology, id string) *slotSet {
	owned := new(slotSet)
	for _, r := range topology.Slots {
		if r.Primary.ID == id {
			owned.add(r.First, r.Last)
		}
	}
	return owned
}
