package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

const (
	// pushesPerHit is safely above the break-even point, where Redis uses as much CPU time as without any L1.
	// See "Planning a fleet" in docs/fleets.md.
	pushesPerHit = 2

	// minCostlyPushes is the least number of pushes in a costly minute. Fewer take under a thousandth of a core.
	minCostlyPushes = 10_000

	// costlyMinutes must follow each other before the warning, so that an import or a cold start causes none.
	costlyMinutes = 5
)

const pushCostWarning = "nearcache: Redis sends many invalidations, which cost it more than this node's hits save: " +
	"narrow Options.Prefixes, leave a prefix out with Client.SetUntracked, " +
	"or set Options.Tracking to RequireKeyTracking (typed caches only)"

// CacheCounts returns a cache's totals: the reads that L1 answered, and the pushes for keys that L1 did not hold.
type CacheCounts func(*Cache) (hits, unheld uint64)

// A pushBalance is what a node has cost and saved Redis.
type pushBalance struct{ pushes, hits int64 }

func (b pushBalance) since(earlier pushBalance) pushBalance {
	return pushBalance{b.pushes - earlier.pushes, b.hits - earlier.hits}
}

// costly judges the balance of one minute. Its hits are negative, and so unknown, after a busy cache was closed.
func (b pushBalance) costly() bool {
	return b.pushes >= minCostlyPushes && b.hits >= 0 && b.pushes > pushesPerHit*b.hits
}

// WatchPushCost warns once if the node's pushes keep costing Redis more than its hits save.
// It returns after that warning, or when ctx ends.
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

// hits returns the hits of all open caches. A derived hit saves at least one read.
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

// mostUnheld names the cache with the most pushes for keys that L1 did not hold. It returns "" if no cache had any.
func (d *Directory) mostUnheld(counts CacheCounts) (name string) {
	var most uint64
	for _, c := range d.All() {
		if _, unheld := counts(c); unheld > most {
			name, most = c.Name, unheld
		}
	}
	return name
}
