package refresh

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
)

// Spawn runs do on a goroutine that ends with the cache. It reports false if the cache is closed.
type Spawn = func(ctx context.Context, do func(context.Context)) bool

// A batcher groups items that become due together, and runs a bounded number of batches at a time.
type batcher[T any] struct {
	mu    sync.Mutex
	open  *[]T          // the batch that still accepts items, or nil
	slots chan struct{} // holds one element for each running batch
}

// add puts an item into the open batch, or starts a batch that waits for more items until delay has passed and a slot is free.
// A batch has the context values and the run function of its first item. An item that is alone gets a batch of its own.
// add reports false if the cache is closed.
func (b *batcher[T]) add(ctx context.Context, spawn Spawn, item T, alone bool, delay time.Duration, run func(context.Context, []T)) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !alone && b.open != nil && len(*b.open) < readthrough.MaxBatch {
		*b.open = append(*b.open, item)
		return true
	}
	if b.slots == nil {
		b.slots = make(chan struct{}, background.MaxParallel)
	}
	batch := &[]T{item}
	started := spawn(ctx, func(ctx context.Context) {
		if delay > 0 && background.Pause(ctx, delay) != nil {
			return
		}
		select {
		case b.slots <- struct{}{}:
			defer func() { <-b.slots }()
			run(ctx, b.seal(batch))
		case <-ctx.Done():
		}
	})
	if started && !alone {
		b.open = batch
	}
	return started
}

func (b *batcher[T]) seal(batch *[]T) []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == batch {
		b.open = nil
	}
	return *batch
}
