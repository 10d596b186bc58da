package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/peers"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// SetBypass sets the bypass flags of one cache, or of all caches if the name is empty, on every node of the bus.
func (n *Node) SetBypass(ctx context.Context, cache string, flags uint8) error {
	at := time.Now().UnixNano()
	for _, known := range (*listener)(n).Bypasses() {
		at = max(at, known.At+1) // another node's clock may be ahead
	}
	setting := map[string]peers.Bypass{cache: {Bypass: flags, At: at}}
	n.adoptBypasses(setting)
	if n.Peers != nil {
		if err := n.Peers.TellBypasses(ctx, setting); err != nil {
			return fmt.Errorf("nearcache: set bypass: %w", err)
		}
	}
	return nil
}

// adoptBypasses applies the settings that are newer than the known ones.
func (n *Node) adoptBypasses(settings map[string]peers.Bypass) {
	n.registering.Lock()
	defer n.registering.Unlock()
	changed := make(map[string]bool)
	for name, setting := range settings {
		if known, ok := n.bypasses[name]; !ok || setting.After(known) {
			lists.Put(&n.bypasses, name, setting)
			changed[name] = true
		}
	}
	for _, c := range n.Caches() {
		if changed[c.Name] || changed[""] {
			n.applyBypass(c.Name, c.SetBypass)
		}
	}
	for name, d := range n.derived {
		if changed[name] || changed[""] {
			n.applyBypass(name, d.SetBypass)
		}
	}
}

// applyBypass gives a cache the later of its own setting and the general one. The caller holds registering.
func (n *Node) applyBypass(cache string, set func(flags uint8)) {
	setting, named := n.bypasses[cache]
	all, general := n.bypasses[""]
	if general && (!named || all.After(setting)) {
		setting = all
	}
	if named || general {
		set(setting.Bypass)
	}
}

// Track makes Redis send invalidations for exactly these prefixes.
func (n *Node) Track(prefixes []string) {
	n.untracking.Lock()
	defer n.untracking.Unlock()
	// L1 stops using a prefix before its pushes end, and resumes only after they have started.
	before := n.Servers.Tracked()
	n.useInL1(lists.Filter(prefixes, func(prefix string) bool { return slices.Contains(before, prefix) }))
	n.Servers.Retrack(prefixes)
	n.useInL1(prefixes)
}

func (n *Node) useInL1(prefixes []string) {
	n.registering.Lock()
	defer n.registering.Unlock()
	n.Servers.SetTracked(prefixes)
	for c := range n.typed {
		n.applyTracked(c)
	}
}

func (n *Node) applyTracked(c *Cache) { c.Typed.SetTracked(n.tracks(c.Prefix)) }

func (n *Node) tracks(key string) bool {
	return n.NoRedis || l2.UnderOneOf(key, n.Servers.Tracked())
}

// Poll intervals for a lease whose end may not be pushed.
const (
	shortestPoll = time.Millisecond
	unpushedPoll = 50 * time.Millisecond
	followedPoll = 5 * unpushedPoll // a replica pushes, and may hang or lag
)

// PollInterval returns when a waiter that began at since must read a key again to notice a change, at most limit.
func (n *Node) PollInterval(full string, since localcache.Instant, limit time.Duration) time.Duration {
	switch s := n.Servers.Of("", full); {
	case !s.Pushes() || !n.tracks(full): // the interval grows with the wait, so a short load is noticed soon
		return min(limit, unpushedPoll, max(localcache.Now().Sub(since)/2, shortestPoll))
	case s.FollowedReplica() != "":
		return min(limit, followedPoll)
	}
	return limit
}

// PushesAtOnce reports whether a key's primary itself pushes the key's changes to this node.
func (n *Node) PushesAtOnce(full string) bool {
	s := n.Servers.Of("", full)
	return s.Pushes() && n.tracks(full) && s.FollowedReplica() == ""
}
