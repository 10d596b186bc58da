package dropin

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A fence takes two round trips, and asking Redis takes one. So a read waits for a fence only if that saves a large
// transfer, or the round trips of the key's next reads.

// longestWait limits what late pushes cost a read that Redis could answer at once.
const longestWait = 20 * time.Millisecond

// mayWait reports whether a call may use awaitWatermark. A call does so once, however many reads it has.
func (c *Cache) mayWait(q *Query, s *servers.Server) bool {
	if q.waited || q.fenceErr != nil || !s.Shard.Live() || s.Degraded() {
		return false
	}
	return !c.fences.overdue(s) && s.FenceIsPrompt(0) && 2*s.Tracking.Status().RoundTrip < longestWait
}

// awaitWatermark waits briefly for the watermark of s to reach a stamp.
func (c *Cache) awaitWatermark(ctx context.Context, q *Query, s *servers.Server, needed stamp) {
	q.noteWait()
	if stamp(s.Shard.AsOf()) < needed {
		c.fences.await(ctx, s, needed)
	}
}

// decideToWait reports whether a read should wait for a fence that lets L1 serve the candidates.
func decideToWait(s *servers.Server, candidates []candidate) bool {
	if candidates[0].ttlOnly {
		return false
	}
	if worthRoundTrips(s, transferCost(candidates), 1) {
		return true
	}
	waits := &candidates[0].entry.waits
	return len(candidates) == 1 && waits.take()
}

const (
	roundTripCost  = 2 << 10                // a round trip counts as this transfer cost, which is about 75 scored members
	nearRoundTrip  = 500 * time.Microsecond // a longer one counts for more, in proportion
	stringDiscount = 8                      // the bytes of one string cost less to send and parse than those of many elements
)

// transferCost estimates the work of fetching a reply again, in bytes of a collection.
func (r *CachedReply) transferCost() int64 {
	if _, isString := r.value.(string); isString || r.message.IsString() {
		return int64(r.size) / stringDiscount
	}
	return int64(r.size)
}

func transferCost(candidates []candidate) (cost int64) {
	for _, found := range candidates {
		cost += found.reply.transferCost()
	}
	return cost
}

// worthRoundTrips reports whether saving a transfer cost is worth extra round trips to s.
func worthRoundTrips(s *servers.Server, cost, roundTrips int64) bool {
	price := roundTrips * roundTripCost
	return cost >= price && s.Tracking.Status().RoundTrip <= nearRoundTrip*time.Duration(cost)/time.Duration(price)
}

// A waitBudget counts the round trips that fences have saved the readers of one key, minus those that waiting has added.
type waitBudget struct{ budget }

const (
	waitPrice     = 32 // so if waits lead to no hits, one read in 33 waits
	maxWaitBudget = 32 * waitPrice
)

// countHit records a hit that needed a newer watermark, and did not wait for it.
func (w *waitBudget) countHit() { w.add(waitPrice, maxWaitBudget) }

// take pays for a wait. If it cannot, it counts a miss and reports false.
func (w *waitBudget) take() bool {
	if !w.has(waitPrice) {
		w.add(1, maxWaitBudget)
		return false
	}
	w.spend(waitPrice)
	return true
}
