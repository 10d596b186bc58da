package dropin

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// fences advance the watermark in the background, so that reads hit again before the next heartbeat.
//
// A fence costs Redis two commands. One for every missesPerFence misses keeps a workload that never hits under 1.1 times its own commands.
type fences struct {
	spent atomic.Int64 // in misses

	mu      sync.Mutex
	running map[*servers.Server]context.CancelFunc
	closed  bool
	all     sync.WaitGroup
}

const missesPerFence, fenceBurst = 32, 4

// countMiss earns a part of a fence.
func (f *fences) countMiss() {
	if f.spent.Load() > 0 {
		f.spent.Add(-1)
	}
}

// start starts a fence of s, unless one is running or there have been too many.
func (f *fences) start(s *servers.Server) {
	if f.spent.Load() > (fenceBurst-1)*missesPerFence {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed || f.running[s] != nil {
		return
	}
	f.spent.Add(missesPerFence)
	ctx, cancel := context.WithCancel(context.Background())
	lists.Put(&f.running, s, cancel)
	f.all.Go(func() {
		defer cancel()
		_ = s.FenceForRead(ctx) // after an error, reads keep going to Redis
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.running, s)
	})
}

func (f *fences) close() {
	f.mu.Lock()
	f.closed = true
	for _, cancel := range f.running {
		cancel()
	}
	f.mu.Unlock()
	f.all.Wait()
}
