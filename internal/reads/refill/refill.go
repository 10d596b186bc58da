// Package refill rereads the entries that L1 held when a tracking connection was lost.
//
// After the reconnect, L1 starts empty, and readers would request all their items at once. So the node rereads the
// items in batches before readers ask, the most popular first. All nodes of a server share one rate limit.
package refill

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	batchItems = 256 // one batch keeps Redis busy for a fraction of a millisecond
	maxBatches = 3   // batches in flight, so that Redis works while the node fills L1

	// maxItems and maxBytes limit what all nodes together request from one server per second. Answering maxItems reads
	// takes about an eighth of the server's time.
	maxItems = 250_000
	maxBytes = 100 << 20

	// In a starved process, a batch is followed by a rest of restFactor times its own work, up to maxRest.
	restFactor = 8
	maxRest    = 5 * time.Second

	hot     = 1 << 14               // this many of the most popular items are reread first
	timeout = 30 * time.Second      // ends a refill; by then readers have fetched what they need
	poll    = 10 * time.Millisecond // how often a waiting refill checks whether it is obsolete
)

// A Cache knows the keys of its entries in L1.
type Cache interface {
	// Items yields the keys that the cache has stored in L1, newest first. Keys may repeat, or may have been evicted.
	Items() iter.Seq[Item]
	// Refill rereads those items that L1 still holds from before the disconnect.
	Refill(ctx context.Context, from *servers.Server, items []Item) Progress
}

// An Item identifies an entry that L1 may still hold from before a disconnect.
type Item struct {
	Cache Cache
	Name  string
	Key   localcache.Key
	Added NameTime // when the cache recorded Name
}

// Progress counts the items of one batch that were requested, those that L1 holds again, and the bytes of their values.
type Progress struct{ Asked, Refilled, Bytes int }

// A Refiller refills the L1 of a client. It counts the items that L1 held at a disconnect (Lost), those that it reread
// before a reader asked (Refilled), and those that it did not reach in time (Forgotten). The zero value is ready.
type Refiller struct{ Lost, Refilled, Forgotten atomic.Uint64 }

// A pass is the refill of one server's entries after one disconnect.
type pass struct {
	*Refiller
	server  *servers.Server
	epoch   uint64 // the server's Shard.Beginnings at the start; the pass stops when that changes
	began   localcache.Instant
	running sync.WaitGroup
	slots   chan struct{}

	mu           sync.Mutex
	items, bytes int                // requested so far
	nodes        int                // how many nodes get invalidations from the server
	counted      localcache.Instant // when countNodes last asked the server
	restUntil    localcache.Instant // see restIfStarved
}

// Run rereads the entries that L1 holds from before a server's disconnect. It returns when that is done, after another
// disconnect or flush, at the timeout, or when ctx ends. resumed means that an interrupted pass has already counted the
// items as lost.
func (r *Refiller) Run(ctx context.Context, s *servers.Server, epoch uint64, resumed bool, caches []Cache) {
	p := &pass{Refiller: r, server: s, epoch: epoch, began: localcache.Now(), nodes: 1, slots: make(chan struct{}, maxBatches)}
	lost, hottest := s.Shard.Kept(hot)
	if !resumed {
		r.Lost.Add(uint64(lost))
	}
	for batch := range lists.Batches(wanted(caches, hottest), batchItems) {
		p.slots <- struct{}{} // send frees it
		if !p.pause(ctx) {
			break
		}
		p.send(ctx, batch)
	}
	p.running.Wait()
	if s.Shard.Beginnings() == epoch { // after another reconnect, the next pass takes over the remaining items
		left, _ := s.Shard.Kept(0)
		r.Forgotten.Add(uint64(left))
	}
}

// send starts the reads of a batch, one for each cache in it.
func (p *pass) send(ctx context.Context, batch []Item) {
	byCache := make(map[Cache][]Item, 1)
	for _, item := range batch {
		byCache[item.Cache] = append(byCache[item.Cache], item)
	}
	p.charge(len(batch), 0)
	p.running.Go(func() {
		defer func() { <-p.slots }()
		began := time.Now()
		var rereads sync.WaitGroup
		for cache, items := range byCache {
			rereads.Go(func() {
				done := cache.Refill(ctx, p.server, items)
				p.Refilled.Add(uint64(done.Refilled))
				p.charge(done.Asked-len(items), done.Bytes)
			})
		}
		rereads.Wait()
		p.restIfStarved(time.Since(began) - p.server.Status().RoundTrip)
		p.countNodes(ctx)
	})
}

// restIfStarved delays the next batch. That leaves the CPU time to readers, who need only some of the items.
func (p *pass) restIfStarved(work time.Duration) {
	if !p.server.Tracking.Starvation().Starved(time.Now()) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.restUntil = max(p.restUntil, localcache.Now().Add(min(restFactor*work, maxRest)))
}

func (p *pass) charge(items, bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.items, p.bytes = p.items+items, p.bytes+bytes
}

// pause waits until the rate limit and any rest allow the next batch. It reports false if the pass must stop.
func (p *pass) pause(ctx context.Context) bool {
	for {
		now := localcache.Now()
		if ctx.Err() != nil || p.server.Shard.Beginnings() != p.epoch || now.Sub(p.began) > timeout {
			return false
		}
		p.mu.Lock()
		seconds := max(float64(p.items)/maxItems, float64(p.bytes)/maxBytes) * float64(p.nodes)
		due := max(p.began.Add(time.Duration(seconds*float64(time.Second))), p.restUntil)
		p.mu.Unlock()
		early := due.Sub(now)
		if early < time.Millisecond { // too short for a timer
			return true
		}
		_ = background.Pause(ctx, min(early, poll))
	}
}

// countNodes asks the server how many nodes share the rate limit. Nodes reconnect one by one, so it asks again after a
// short time.
func (p *pass) countNodes(ctx context.Context) {
	now := localcache.Now()
	p.mu.Lock()
	known := now.Sub(p.counted) < max(100, time.Duration(2*p.nodes))*time.Millisecond
	if !known {
		p.counted = now
	}
	p.mu.Unlock()
	if known {
		return
	}
	answer, _ := touch.AskPolicy(ctx, p.server)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes = max(p.nodes, answer.Nodes)
}

// wanted yields the items of all caches: first those in hottest, in that order, and then the others.
func wanted(caches []Cache, hottest []localcache.Key) iter.Seq[Item] {
	all := func(yield func(Item) bool) {
		for _, cache := range caches {
			for item := range cache.Items() {
				if !yield(item) {
					return
				}
			}
		}
	}
	return func(yield func(Item) bool) {
		places := make(map[localcache.Key]int, len(hottest))
		for place, k := range hottest {
			places[k] = place
		}
		first := make([]Item, len(hottest))
		for item := range all {
			if place, ok := places[item.Key]; ok && first[place].Cache == nil {
				first[place] = item
			}
		}
		for _, item := range first {
			if item.Cache != nil && !yield(item) {
				return
			}
		}
		for item := range all {
			if _, asked := places[item.Key]; !asked && !yield(item) {
				return
			}
		}
	}
}
