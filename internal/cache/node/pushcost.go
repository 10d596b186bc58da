package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

const (
	// pushesPerHit is the ratio of invalidations to hits above which a minute counts as costly. It is safely above the
	// break-even point, where Redis uses as much CPU time as without any L1. See docs/modes.md#the-break-even-point.
	pushesPerHit = 2

	// minCostlyPushes is the fewest invalidations in a costly minute. Fewer cost Redis under a thousandth of a core.
	minCostlyPushes = 10_000

	// costlyMinutes is how many consecutive costly minutes cause the warning. An import or a cold start is shorter.
	costlyMinutes = 5
)

const pushCostWarning = "nearcache: Redis sends many invalidations, which cost it more than this node's hits save: " +
	"narrow Options.Prefixes, leave a prefix out with Client.SetUntracked, " +
	"or set Options.Tracking to RequireKeyTracking (typed caches only)"

// CacheCounts returns a cache's totals: the reads that L1 answered, and the invalidations of keys that L1 did not hold.
type CacheCounts func(*Cache) (hits, unheld uint64)

// A pushBalance compares the invalidations that Redis has sent to a node with the reads that the node's L1 has saved.
type pushBalance struct{ pushes, hits int64 }

func (b pushBalance) since(earlier pushBalance) pushBalance {
	return pushBalance{b.pushes - earlier.pushes, b.hits - earlier.hits}
}

// costly reports whether one minute's invalidations have cost Redis more than its hits have saved. Closing a busy cache
// makes hits negative, and that minute does not count.
func (b pushBalance) costly() bool {
	return b.pushes >= minCostlyPushes && b.hits >= 0 && b.pushes > pushesPerHit*b.hits
}

// WatchPushCost warns once if the node's invalidations keep costing Redis more than its hits save. It returns after
// that warning, or when ctx ends.
func (n *Node) WatchPushCost(ctx context.Context, counts CacheCounts) {
	var total, minute pushBalance
	for streak := 0; streak < costlyMinutes; {
		if err := background.Pause(ctx, time.Minute); err != nil {
			return
		}
		earlier := total
		total = pushBalance{pushes: n.avoidablePushes.Load(), hits: n.Caches.hits(counts)}
		minute = total.since(earlier)
		if minute.costly() {
			streak++
		} else {
			streak = 0
		}
	}
	n.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn, pushCostWarning,
		slog.String("cache", n.Caches.mostUnheld(counts)),
		slog.Int64("invalidations_per_minute", minute.pushes), slog.Int64("hits_per_minute", minute.hits))
}

// hits returns the hits of all open caches. A hit of a derived value counts as one, because it saves at least one read.
func (d *Directory) hits(counts CacheCounts) (sum int64) {
	for _, c := range d.All() {
		hits, _ := counts(c)
		sum += int64(hits)
	}
	for _, c := range d.Derived() {
		sum += int64(c.Hits())
	}
	return sum
}

// mostUnheld names the cache with the most invalidations of keys that L1 did not hold. It returns "" if no cache had
// any.
func (d *Directory) mostUnheld(counts CacheCounts) (name string) {
	var most uint64
	for _, c := range d.All() {
		if _, unheld := counts(c); unheld > most {
			name, most = c.Name, unheld
		}
	}
	return name
}
