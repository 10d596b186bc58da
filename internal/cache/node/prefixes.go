package node

// Without Options.Prefixes, each cache and mirror adds its own prefix to those that Redis tracks. The list only grows,
// because Redis cannot remove a prefix from a connection.

import (
	"context"
	"log/slog"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// Each distinct prefix slows every write on the server: a SET took 51 µs instead of 10 with 1,000 prefixes. So too
// many prefixes are replaced by their common beginning.
const (
	maxFamily   = 32  // prefixes with a common beginning
	maxPrefixes = 128 // all prefixes; beyond that the node tracks every key
)

// Add makes Redis send invalidations for a prefix, unless Options.Prefixes is set. Afterwards, each tracking connection
// has confirmed the prefix, or is not live. Call Add before the cache or the mirror exists. Otherwise:
//
//  1. A read fetches k, and fills L1.
//  2. Another client writes k, and Redis pushes nothing.
//  3. Redis adds the prefix, and the watermark passes the write.
func (p *Pushes) Add(prefix string) {
	if !p.servers.CachesChoosePrefixes() {
		return
	}
	beginning, merged := p.add(prefix)
	if merged && p.servers.Capabilities().PushesUnreadKeys { // outside the lock, because a logger may block
		p.caches.node.WarnOnce("nearcache: the caches have too many prefixes, so Redis now reports all keys "+
			"with their common beginning: list a few short prefixes in Options.Prefixes",
			slog.String("beginning", beginning))
	}
}

// AddWithin is Add, but stops waiting when ctx ends. Add then goes on until Redis answers, RemoteTimeout has passed or
// the client closes. To abandon it would cost the tracking connection, and so all of L1.
func (p *Pushes) AddWithin(ctx context.Context, prefix string) error {
	if !p.servers.CachesChoosePrefixes() {
		return nil
	}
	added := make(chan struct{})
	go func() {
		defer close(added)
		p.Add(prefix)
	}()
	return background.Wait(ctx, added)
}

func (p *Pushes) add(prefix string) (beginning string, merged bool) {
	p.adding <- struct{}{}
	defer func() { <-p.adding }()
	if p.tracks(prefix) {
		return "", false
	}
	prefixes := lists.WithPrefix(p.servers.Tracked(), prefix)
	beginning = longestFamily(prefixes)
	merged = beginning != "" || len(prefixes) > maxPrefixes
	if merged {
		prefixes = lists.WithPrefix(prefixes, beginning)
	}
	p.servers.Widen(prefixes)
	return beginning, merged
}

// longestFamily returns the longest beginning that more than maxFamily prefixes share, or "".
func longestFamily(prefixes []string) (longest string) {
	sorted := slices.Sorted(slices.Values(prefixes))
	for last := maxFamily; last < len(sorted); last++ {
		if beginning := commonBeginning(sorted[last-maxFamily], sorted[last]); len(beginning) > len(longest) {
			longest = beginning
		}
	}
	return longest
}

func commonBeginning(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}
