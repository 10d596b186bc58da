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
type Ahead[V any] struct {
	Spawn   Spawn
	Batches bool           // the cache has LoadMany
	Refused *atomic.Uint64 // counts the refreshes that maxPending prevents

	// Refresh returns for each key how long no further attempt is useful.
	Refresh func(ctx context.Context, keys []string, load readthrough.LoadFunc[V]) (pauses []time.Duration)

	batcher batcher[dueKey]
	mu      sync.Mutex
	last    map[localcache.Key]attempt
	sweeps  ratelimit.Limit
}

// An attempt holds back further refreshes of the value that was due when it began.
type attempt struct {
	began, next localcache.Instant // next is localcache.Never while the attempt is pending
}

type dueKey struct {
	key  string
	hash localcache.Key
}

// Due schedules a refresh unless one is pending, or ran a moment ago for the same value.
func (a *Ahead[V]) Due(ctx context.Context, key string, hash localcache.Key, since localcache.Instant, load readthrough.LoadFunc[V]) {
	if !a.begin(hash, since) {
		return
	}
	alone, delay := true, time.Duration(0)
	if a.Batches && load == nil {
		alone, delay = false, linger
	}
	a.batcher.add(ctx, a.Spawn, dueKey{strings.Clone(key), hash}, alone, delay, func(ctx context.Context, due []dueKey) {
		pauses := make([]time.Duration, len(due))
		defer func() { a.end(due, pauses) }()
		pauses = a.Refresh(ctx, lists.Map(due, func(d dueKey) string { return d.key }), load)
	})
}

func (a *Ahead[V]) begin(hash localcache.Key, since localcache.Instant) bool {
	now := localcache.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if last := a.last[hash]; last.next == localcache.Never || now < last.next && since <= last.began {
		return false
	}
	if a.sweeps.Allow(time.Second) {
		maps.DeleteFunc(a.last, func(_ localcache.Key, last attempt) bool { return now >= last.next })
	}
	if len(a.last) >= maxPending {
		a.Refused.Add(1)
		return false
	}
	lists.Put(&a.last, hash, attempt{now, localcache.Never})
	return true
}

func (a *Ahead[V]) end(due []dueKey, pauses []time.Duration) {
	now := localcache.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, d := range due {
		if a.last[d.hash] = (attempt{a.last[d.hash].began, now.Add(pauses[i])}); pauses[i] == 0 {
			delete(a.last, d.hash)
		}
	}
}
