package topology

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	// epochExpiry is how long a configuration epoch that no sentinel reports any more outranks a majority with a lower
	// one. Recreated sentinels count from 0 again, so the old epoch must expire. Sentinels that merely lag catch up
	// within seconds.
	epochExpiry = 15 * time.Second

	// helloWait is how long a sentinel that has just started needs to hear from the others, which announce themselves
	// every 2 s.
	helloWait = 4 * time.Second
)

// A sentinelView is the answer of one sentinel.
type sentinelView struct {
	self        tracking.Node // its address and run ID; the ID is empty if it may not be asked
	configured  bool
	epoch       int64
	epochHidden bool // the sentinel has refused SENTINEL MASTER, so epoch is 0
	primary     string
	replicas    []tracking.Node
	peers       []tracking.Node // the other sentinels, including departed ones
}

// knows reports whether a node's run ID is that of the answering sentinel, or of another sentinel that it lists.
func (v sentinelView) knows(node tracking.Node) bool {
	return node.ID != "" && (node.ID == v.self.ID || slices.ContainsFunc(v.peers, func(peer tracking.Node) bool { return peer.ID == node.ID }))
}

// A sentinelGroup decides which sentinels to trust, and which primary they name.
//
// It trusts the sentinels at the configured addresses, and the other sentinels (peers) that those list. Sentinels never
// forget a peer that has left, and another deployment may get its address. So a peer must also have the run ID under
// which it was listed.
type sentinelGroup struct {
	peers     map[tracking.Node]bool
	current   sentinelView
	confirmed time.Time // when a sentinel last reported the epoch of current, or a higher one
}

// believes reports whether an answer comes from a sentinel of this deployment. A sentinel whose run ID cannot be read
// is trusted if it lists a known peer.
func (g *sentinelGroup) believes(view sentinelView) bool {
	if view.configured || view.self.ID != "" {
		return view.configured || g.peers[view.self]
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(g.peers)), view.knows)
}

// hasPeerAt reports whether a trusted sentinel has listed a peer at an address.
func (g *sentinelGroup) hasPeerAt(address string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(g.peers)), func(peer tracking.Node) bool { return peer.Address == address })
}

// update chooses the current primary from the trusted sentinels' answers to one Discover. There must be at least one
// answer.
func (g *sentinelGroup) update(views []sentinelView, now time.Time) {
	if g.updatePeers(views) {
		views = lists.Filter(views, g.believes)
	}
	// rank breaks a tie of configuration epochs. It prefers a configured sentinel, and then one that names the current
	// primary.
	rank := func(view sentinelView) (n int) {
		if view.configured {
			n += 2
		}
		if view.primary == g.current.primary {
			n++
		}
		return n
	}
	votes := func(view sentinelView) int { // without epochs, the majority decides
		return countSentinels(lists.Filter(views, func(other sentinelView) bool { return other.epochHidden && other.primary == view.primary }))
	}
	newest := slices.MaxFunc(views, func(a, b sentinelView) int {
		return cmp.Or(cmp.Compare(a.epoch, b.epoch), votes(a)-votes(b), rank(a)-rank(b))
	})
	age := now.Sub(g.confirmed)
	recreated := len(newest.peers) > 0 && !g.current.knows(newest.self) && !slices.ContainsFunc(newest.peers, g.current.knows)
	if newest.epoch >= g.current.epoch || age > helloWait && recreated || age > epochExpiry && 2*countSentinels(views) > 1+len(newest.peers) {
		g.current, g.confirmed = newest, now
	}
}

// updatePeers replaces the known peers with those that the configured sentinels list, and reports whether a configured
// sentinel has answered. If none has, it uses the lists of the peers themselves.
func (g *sentinelGroup) updatePeers(views []sentinelView) (configured bool) {
	configured = slices.ContainsFunc(views, func(view sentinelView) bool { return view.configured })
	named := make(map[tracking.Node]bool)
	for _, view := range views {
		if configured && !view.configured {
			continue
		}
		for _, peer := range view.peers {
			named[peer] = true
		}
		for peer := range g.peers {
			if !configured && peer.Address == view.self.Address { // keep the answering peer, which does not list itself
				named[peer] = true
			}
		}
	}
	g.peers = named
	return configured
}

// countSentinels counts a sentinel once, although a configured name and its own address may both lead to it.
func countSentinels(views []sentinelView) int {
	distinct := make(map[string]bool)
	for _, view := range views {
		distinct[cmp.Or(view.self.ID, view.self.Address)] = true
	}
	return len(distinct)
}
