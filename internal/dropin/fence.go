package dropin

import (
	"context"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// fences runs background fences. After a lock, reads go to Redis until L1 has applied all earlier invalidations. A
// fence establishes that before the next heartbeat would. No read waits for a fence, because a fence takes two round
// trips and asking Redis takes one.
//
// A fence is wasted if the next lock comes before the next read. So a server is fenced only after as many reads have
// gone to Redis, since the last lock, as a fence has commands.
type fences struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	barrier stamp
	// heldBack counts the reads that went to Redis since the last lock or other synchronizing command, by server
	// address. A pointer as the key would keep former servers in memory.
	heldBack map[string]int
	running  map[*servers.Server]bool
	all      sync.WaitGroup
}

func (f *fences) open() {
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.heldBack = make(map[string]int)
	f.running = make(map[*servers.Server]bool)
}

// commandsPerFence returns the cost of a fence: two heartbeats. In a cluster, one heartbeat also asks which slots are
// migrating.
func (c *Cache) commandsPerFence() int {
	if c.servers.Slotted() {
		return 3
	}
	return 2
}

// holdBack counts a read that goes to Redis because the watermark of s is older than needed. After enough such reads,
// it starts a background fence, if the allowance allows.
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
	if f.heldBack[address] < commands || !c.hasAllowance() {
		return
	}
	c.allowance.spend(commands)
	delete(f.heldBack, address)
	f.running[s] = true
	f.all.Go(func() { f.run(s, needed) })
}

func (f *fences) run(s *servers.Server, needed stamp) {
	time.Sleep(localcache.Instant(needed).Sub(localcache.Now())) // on a coarse clock, needed can be in the future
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
