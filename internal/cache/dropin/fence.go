package dropin

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// fences advance the watermarks in the background, so that reads hit again before the next heartbeat. No read waits for
// one, because a fence takes two round trips and asking Redis takes one.
//
// The next barrier may come before the next read. So a server is fenced only once its watermark has sent as many reads
// to Redis, since the last barrier, as the fence has commands.
type fences struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu       sync.Mutex
	barrier  stamp
	heldBack map[string]int // reads, by address; a pointer as the key would keep former servers in memory
	running  map[*servers.Server]bool
	all      sync.WaitGroup
}

func (f *fences) open() {
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.heldBack = make(map[string]int)
	f.running = make(map[*servers.Server]bool)
}

// commandsPerFence counts two heartbeats. In a cluster, one of them also asks for the slots that migrate.
func (c *Cache) commandsPerFence() int {
	if c.servers.Slotted() {
		return 3
	}
	return 2
}

// holdBack records a read that goes to Redis because the watermark of s is older than needed.
func (c *Cache) holdBack(s *servers.Server, needed stamp) {
	f := &c.fences
	f.mu.Lock()
	defer f.mu.Unlock()
	if barrier := c.clock.barrier.Load(); barrier != f.barrier {
		f.barrier = barrier
		clear(f.heldBack)
	}
	if f.running[s] || f.ctx.Err() != nil {
		return
	}
	address, commands := s.Node.Address, c.commandsPerFence()
	f.heldBack[address]++
	if f.heldBack[address] < commands || !c.hasBudget() {
		return
	}
	c.budget.spend(commands)
	delete(f.heldBack, address)
	f.running[s] = true
	f.all.Go(func() { f.run(s, needed) })
}

func (f *fences) run(s *servers.Server, needed stamp) {
	time.Sleep(localcache.Instant(needed).Sub(localcache.Now())) // a stamp can be ahead of a coarse clock
	_ = s.FenceForRead(f.ctx)                                    // after an error, reads keep going to Redis

	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.running, s)
}

func (f *fences) close() {
	f.mu.Lock()
	f.cancel()
	f.mu.Unlock()
	f.all.Wait()
}
