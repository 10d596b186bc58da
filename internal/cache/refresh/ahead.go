// Package refresh decides when items are reloaded in the background, and which of them together. The read pipeline does the reloading.
package refresh

import (
	"context"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// maxPending bounds the keys that Ahead tracks. Other keys are refreshed by a later read, or loaded when they expire.
	maxPending = 1 << 16

	// linger is how long a batch waits for further items.
	linger = 10 * time.Millisecond
)

// Ahead refreshes items that are read shortly before they expire. It starts one refresh per key at a time, however many
// readers find the key due. It implements readthrough.Refresher. Set the exported fields before use.
type Ahead struct {
	Spawn   Spawn
	Batches bool           // the cache has LoadMany
	Refused *atomic.Uint64 // counts the refreshes that maxPending prevents

	// Refresh is readthrough.Pipeline.Refresh.
	Refresh func(context.Context, reqctx.Origin, []string, readthrough.Loader) (pauses []time.Duration)

	batcher batcher[scheduled]
	mu      sync.Mutex
	last    map[localcache.Key]attempt
	sweeps  ratelimit.Limit
}

// An attempt holds back further refreshes of the value that was due when it began.
type attempt struct {
	began, next localcache.Instant // next is localcache.Never while the attempt is pending
}

// A scheduled item waits for its batch.
type scheduled struct {
	item    readthrough.DueItem
	request *reqctx.Request
}

// Schedule implements readthrough.Refresher. A batch holds only items whose readers agree on what the loader reads.
func (a *Ahead) Schedule(request *reqctx.Request, items []readthrough.DueItem, load readthrough.Loader) {
	learned := request.Learned()
	group, complete := request.Group()
	if !complete {
		a.end(items, make([]time.Duration, len(items))) // the next hit tries again
		return
	}
	how := grouping{alone: true}
	if a.Batches && load == nil {
		how = grouping{group: group, delay: linger}
	}
	run := func(ctx context.Context, batch []scheduled) { a.runBatch(ctx, batch, learned, load) }
	for _, item := range items {
		item.Key = strings.Clone(item.Key)
		a.batcher.add(request, a.Spawn, scheduled{item, request}, how, run)
	}
}

// runBatch refreshes items that were grouped when so many context keys were known.
func (a *Ahead) runBatch(ctx context.Context, batch []scheduled, learned int, load readthrough.Loader) {
	items := lists.Map(batch, func(s scheduled) readthrough.DueItem { return s.item })
	readers := reqctx.Batch(lists.Map(batch, func(s scheduled) *reqctx.Request { return s.request }))
	pauses := make([]time.Duration, len(batch))
	defer func() {
		regroups := readers[0].Learned() > learned // a new key may have made the load useless
		for i, s := range batch {
			if regroups && pauses[i] > 0 {
				a.Schedule(s.request, items[i:i+1], load)
			} else {
				a.end(items[i:i+1], pauses[i:i+1])
			}
		}
	}()
	pauses = a.Refresh(ctx, readers, keysOf(items), load)
}

// Run implements readthrough.Refresher.
func (a *Ahead) Run(ctx context.Context, items []readthrough.DueItem, load readthrough.Loader) {
	pauses := make([]time.Duration, len(items))
	defer func() { a.end(items, pauses) }()
	pauses = a.Refresh(ctx, nil, keysOf(items), load)
}

func keysOf(items []readthrough.DueItem) []string {
	return lists.Map(items, func(item readthrough.DueItem) string { return item.Key })
}

// Claim reports false if a refresh of the item is pending, or ran a moment ago for the same value.
func (a *Ahead) Claim(item readthrough.DueItem) bool {
	now := localcache.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if last := a.last[item.Hash]; last.next == localcache.Never || now < last.next && item.Since <= last.began {
		return false
	}
	if a.sweeps.Allow(time.Second) {
		maps.DeleteFunc(a.last, func(_ localcache.Key, last attempt) bool { return now >= last.next })
	}
	if len(a.last) >= maxPending {
		a.Refused.Add(1)
		return false
	}
	lists.Put(&a.last, item.Hash, attempt{now, localcache.Never})
	return true
}

func (a *Ahead) end(items []readthrough.DueItem, pauses []time.Duration) {
	now := localcache.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, item := range items {
		if pauses[i] == 0 {
			delete(a.last, item.Hash)
		} else {
			a.last[item.Hash] = attempt{a.last[item.Hash].began, now.Add(pauses[i])}
		}
	}
}
