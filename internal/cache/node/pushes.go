package node

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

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

// DeletedSince reports for each key whether it was deleted after the given instant without this node being told.
// It reads the deletion markers in Redis for keys whose invalidations may have been missed.
func (n *Node) DeletedSince(ctx context.Context, prefix string, keys []string, since []localcache.Instant) []bool {
	deleted := make([]bool, len(keys))
	var unsure []int
	for i, key := range keys {
		if n.mayMissDeletions(prefix, key, since[i]) {
			unsure = append(unsure, i)
		}
	}
	if len(unsure) > 0 {
		for j, until := range n.Remote.Tombstones.DeletedUntil(ctx, prefix, lists.Pick(keys, unsure)) {
			deleted[unsure[j]] = until >= since[unsure[j]]
		}
	}
	return deleted
}

func (n *Node) mayMissDeletions(prefix, key string, since localcache.Instant) bool {
	return !n.NoRedis && (!n.tracks(prefix) || !n.Servers.Of(prefix, key).TrackedSince(since, n.MaxStaleness))
}

// MustCheck reports whether DeletedSince would ask Redis about a key, and could expect an answer.
func (n *Node) MustCheck(prefix, key string, since localcache.Instant) bool {
	s := n.Servers.Of(prefix, key)
	reachable := !s.Unreachable() && (!s.Pushes() || s.Shard.AsOf() >= localcache.Now().Add(-n.MaxStaleness))
	return reachable && n.mayMissDeletions(prefix, key, since)
}
