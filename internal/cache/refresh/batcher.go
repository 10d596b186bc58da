package refresh

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// Spawn runs do on a goroutine that ends with the cache. It reports false if the cache is closed.
type Spawn = func(ctx context.Context, do func(context.Context)) bool

// A batcher groups items that become due together, and runs a bounded number of batches at a time.
type batcher[T any] struct {
	mu    sync.Mutex
	open  map[reqctx.Group]*[]T // the batches that still accept items
	slots chan struct{}         // holds one element for each running batch
}

// A grouping says which batch an item joins.
type grouping struct {
	alone bool // the item gets a batch of its own
	group reqctx.Group
	delay time.Duration // how long a new batch waits for more items
}

// add puts an item into the open batch of its group, or starts a batch, which accepts items until it gets a slot.
// A batch has the context and the run function of its first item. add reports false if the cache is closed.
func (b *batcher[T]) add(ctx context.Context, spawn Spawn, item T, how grouping, run func(context.Context, []T)) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if open := b.open[how.group]; !how.alone && open != nil && len(*open) < readthrough.MaxBatch {
		*open = append(*open, item)
		return true
	}
	if b.slots == nil {
		b.slots = make(chan struct{}, background.MaxParallel)
	}
	batch := &[]T{item}
	started := spawn(ctx, func(ctx context.Context) {
		if how.delay > 0 && background.Pause(ctx, how.delay) != nil {
			return
		}
		select {
		case b.slots <- struct{}{}:
			defer func() { <-b.slots }()
			run(ctx, b.seal(how.group, batch))
		case <-ctx.Done():
		}
	})
	if started && !how.alone {
		lists.Put(&b.open, how.group, batch)
	}
	return started
}

// rival returns an item of another group's open batch, if the given group has no open batch. The caller can then log
// which context value has split the two batches.
func (b *batcher[T]) rival(group reqctx.Group) (item T, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open[group] == nil {
		for _, batch := range b.open {
			return (*batch)[0], true
		}
	}
	return item, false
}

func (b *batcher[T]) seal(group reqctx.Group, batch *[]T) []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open[group] == batch {
		delete(b.open, group)
	}
	return *batch
}
