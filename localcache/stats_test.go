package localcache

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestStatsAddUp(t *testing.T) {
	c, s := open(t, Options{MaxBytes: smallestBudget})
	v := NewView[int](c, "v")
	var wg sync.WaitGroup
	var results [fillResults]atomic.Uint64
	var found [3]atomic.Uint64
	for g := range 4 {
		wg.Go(func() {
			for i := range 8000 {
				k := Key{hi: uint64(i % 7000 * 31), lo: uint64(i % 7000)}
				_, r := v.Get(k, Now(), 0)
				found[r].Add(1)
				if r == Miss {
					deadline := Never
					if i%3 == 0 {
						deadline = Now().Add(time.Microsecond)
					}
					token := v.Token(k, s)
					if i%50 == 0 {
						v.Invalidate(k, Tracking)
					}
					results[v.Fill(k, token, i, deadline, int64(i%300))].Add(1)
				}
				if i%10 == g {
					v.Invalidate(k, Cause(g%int(causes)))
				}
				if i%3000 == 0 {
					s.Renew(Now())
				}
			}
		})
	}
	wg.Wait()
	fills := c.Stats().Fills
	wantFills := FillStats{
		Accepted:    results[Filled].Load(),
		Invalidated: results[FillInvalidated].Load(),
		Epoch:       results[FillEpoch].Load(),
		Capacity:    results[FillCapacity].Load(),
	}
	if fills != wantFills {
		t.Errorf("Stats().Fills = %+v, want %+v", fills, wantFills)
	}
	wantLookups := Lookups{Hits: found[Hit].Load(), Misses: found[Miss].Load(), Stale: found[Stale].Load()}
	if got := v.Lookups(); got != wantLookups {
		t.Errorf("Lookups() = %+v, want %+v", got, wantLookups)
	}
	sweep(c)
	checkBooks(t, c)
}
