package gossip

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

// An address that a seed leads to may belong to another service by now: a name that was cached too long, or a machine that was given
// away. So two groups of nodes become one only if something says that they are one fleet. Each node says of itself where it looks for the
// others:
//
//	meta = version:8 flags:8 { hash:32 }   a hash for each seed
//
// Released nodes say nothing, and are taken for members. Options.Label decides alone where it is set.
const (
	metaVersion = 1
	flagStrict  = 1 // a node that is alone joins only a group of which it knows that it is its own

	maxMetaSeeds = 100
)

type meta struct {
	known  bool
	strict bool
	seeds  []uint32
}

func (m meta) encode() []byte {
	b := []byte{metaVersion, 0}
	if m.strict {
		b[1] = flagStrict
	}
	for _, hash := range m.seeds {
		b = binary.BigEndian.AppendUint32(b, hash)
	}
	return b
}

func readMeta(b []byte) (m meta) {
	if len(b) < 2 {
		return m
	}
	m.known, m.strict = true, b[1]&flagStrict != 0
	for b = b[2:]; len(b) >= 4; b = b[4:] {
		m.seeds = append(m.seeds, binary.BigEndian.Uint32(b))
	}
	return m
}

func placeHash(address string) uint32 { return crc32.ChecksumIEEE([]byte(strings.ToLower(address))) }

// seedHashes says where a node looks for the others. Of a longer list all nodes take the same part.
func seedHashes(seeds []seed) (hashes []uint32) {
	for _, s := range seeds {
		text := s.text
		if s.host == "" {
			text = netip.AddrPortFrom(s.addr, s.port).String()
		}
		hashes = append(hashes, placeHash(text))
	}
	slices.Sort(hashes)
	hashes = slices.Compact(hashes)
	return hashes[:min(len(hashes), maxMetaSeeds)]
}

// NodeMeta implements [memberlist.Delegate].
func (d *delegate) NodeMeta(limit int) []byte {
	t := (*Transport)(d)
	t.mu.Lock()
	defer t.mu.Unlock()
	b := meta{strict: t.strict, seeds: seedHashes(t.seeds)}.encode()
	return b[:min(len(b), limit)]
}

// strictFor is how long a new node joins only those that are surely its own fleet. The others may be trying to reach who had its address.
const strictFor = time.Second

// showStrictness tells others whether this node, while it is alone, joins whomever its seeds lead to: it does if it has never been
// among others, and has found nobody for a while that is surely its own fleet.
func (t *Transport) showStrictness() {
	now := time.Now()
	t.mu.Lock()
	if t.lookedAt.IsZero() {
		t.lookedAt = now
	}
	strict := t.met || now.Sub(t.lookedAt) < strictFor
	changed := strict != t.strict && len(t.peers) == 0 // among others it does not matter
	if changed {
		t.strict = strict
	}
	t.mu.Unlock()
	if changed {
		_ = t.members.UpdateNode(time.Second) // nobody is there who could miss it
	}
}

var errOtherFleet = errors.New("gossip: the address belongs to another fleet, with other seeds: " +
	"to merge the fleets, give all nodes the same Options.Label, or a seed in common")

// merger is what memberlist asks before it takes in the members of another node.
type merger struct {
	transport *Transport
	next      memberlist.MergeDelegate // the user's, if any
}

// NotifyMerge implements [memberlist.MergeDelegate]. Both sides are asked, and see the same.
func (m merger) NotifyMerge(nodes []*memberlist.Node) error {
	if !m.transport.kin(nodes) {
		return errOtherFleet
	}
	if m.next != nil {
		return m.next.NotifyMerge(nodes)
	}
	return nil
}

// kin reports whether the members that another node knows may be of this fleet.
func (t *Transport) kin(nodes []*memberlist.Node) bool {
	if t.options.Label != "" {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	theirs := group{places: make(map[uint32]bool), addresses: make(map[uint32]bool)}
	for _, node := range nodes {
		if node.State != memberlist.StateAlive && node.State != memberlist.StateSuspect {
			continue
		}
		if node.Name == t.name || t.peers[node.Name] != nil || t.lost[node.Name] != nil {
			return true // they have met
		}
		theirs.add(node.Address(), readMeta(node.Meta))
	}
	ours := group{places: make(map[uint32]bool), addresses: make(map[uint32]bool)}
	ours.add(t.advertised, meta{known: true, strict: t.strict, seeds: seedHashes(t.seeds)})
	for _, p := range t.peers {
		ours.add(p.node.Address(), readMeta(p.node.Meta))
	}
	if ours.open() || theirs.open() || overlap(ours.places, theirs.places) {
		return true
	}
	return overlap(ours.places, theirs.addresses) && overlap(theirs.places, ours.addresses)
}

// group is some members that know each other.
type group struct {
	count     int
	released  bool            // one of them does not say where it looks
	strict    bool            // one of them is
	places    map[uint32]bool // where they look for others
	addresses map[uint32]bool // where they are
}

func (g *group) add(address string, m meta) {
	g.count++
	g.released = g.released || !m.known
	g.strict = g.strict || m.strict
	g.addresses[placeHash(address)] = true
	for _, hash := range m.seeds {
		g.places[hash] = true
	}
}

// open reports whether nothing speaks against a group: it has no seeds, or is a single node that has never been among others.
func (g *group) open() bool {
	return g.released || len(g.places) == 0 || g.count == 1 && !g.strict
}

func overlap(a, b map[uint32]bool) bool {
	for hash := range a {
		if b[hash] {
			return true
		}
	}
	return false
}
