package dropin

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// fences advance the watermarks in the background, so that reads hit again before the next heartbeat.
//
// A fence costs Redis two commands, so each server has a budget for them. A hit that needed a newer watermark pays for
// one fence. So do fencePrice reads that lacked it, which keeps a workload that never hits under 1.1 times its commands.
type fences struct {
	servers sync.Map // address → *serverFences; a pointer as the key would keep every former server in memory

	ctx    context.Context
	cancel context.CancelFunc

	mu     sync.Mutex
	needed map[*servers.Server]stamp // the watermark that each running fence should reach
	all    sync.WaitGroup
}

const (
	fencePrice       = 32
	firstFenceBudget = 8 * fencePrice
	maxFenceBudget   = 64 * fencePrice

	// A fence that a read has started may come too late for any hit. So after many misses, barriers get another trial.
	missesPerTrial   = 256
	trialFenceBudget = 4 * fencePrice
)

// fencesPerHit returns how many fences of its server a hit pays for. In a cluster, a barrier cannot tell which primary
// the next read needs, so it takes several fences to gain one hit. Those are not worth it if L1 holds few replies.
func (c *Cache) fencesPerHit() int32 {
	const limit = 4
	if c.barrierStats.fewCached.Load() {
		return 1
	}
	return int32(min(len(c.servers.All()), limit))
}

// serverFences is the budget of one server.
type serverFences struct {
	budget
	misses    atomic.Uint32
	abandoned risingStamp // a watermark that a read has waited for in vain
}

func (s *serverFences) countMiss() {
	s.add(1, maxFenceBudget)
	misses := s.misses.Add(1)
	if misses%missesPerTrial == 0 {
		s.add(trialFenceBudget, maxFenceBudget)
	}
}

func (f *fences) open() {
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.needed = make(map[*servers.Server]stamp)
}

func (f *fences) budgetOf(s *servers.Server) *serverFences {
	found, ok := f.servers.Load(s.Node.Address)
	if !ok {
		first := new(serverFences)
		first.add(firstFenceBudget, maxFenceBudget)
		found, _ = f.servers.LoadOrStore(s.Node.Address, first)
	}
	return found.(*serverFences)
}

// countHit records a hit that needed a newer watermark of s.
func (f *fences) countHit(s *servers.Server, paidFences int32) {
	f.budgetOf(s).add(paidFences*fencePrice, maxFenceBudget)
}

// afterBarrier fences the servers before a read asks for it. It leaves the last fence of each budget to afterMiss,
// whose fence is more likely to help.
func (f *fences) afterBarrier(all []*servers.Server, barrier stamp) {
	for _, s := range all {
		if f.budgetOf(s).has(2*fencePrice) && s.Shard.Live() && !s.Degraded() {
			f.start(s, barrier)
		}
	}
}

// afterMiss fences a server whose watermark was too old for a read.
func (f *fences) afterMiss(s *servers.Server, needed stamp) {
	budget := f.budgetOf(s)
	budget.countMiss()
	if budget.has(fencePrice) {
		f.start(s, needed)
	}
}

func (f *fences) start(s *servers.Server, needed stamp) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if earlier, running := f.needed[s]; running {
		f.needed[s] = max(earlier, needed)
	} else if f.ctx.Err() == nil {
		f.needed[s] = needed
		f.all.Go(func() { f.run(s, needed) })
	}
}

// run fences until the watermark is as new as needed, or the budget is spent. After an error, reads keep going to Redis.
func (f *fences) run(s *servers.Server, needed stamp) {
	budget := f.budgetOf(s)
	for again := true; again; {
		budget.spend(fencePrice)
		awaitClock(needed)
		began := stamp(localcache.Now())
		err := s.FenceForRead(f.ctx)

		f.mu.Lock()
		needed = f.needed[s]
		again = err == nil && needed > began && budget.has(fencePrice)
		if !again {
			delete(f.needed, s)
		}
		f.mu.Unlock()
	}
}

// await fences s for a read, and leaves the caller three quarters of its time.
func (f *fences) await(ctx context.Context, s *servers.Server, needed stamp) {
	wait := longestWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	awaitClock(needed)
	err := s.FenceForRead(ctx)
	if err != nil {
		f.budgetOf(s).abandoned.raise(needed)
	}
}

// overdue reports whether a fence that await has given up on is still unanswered.
func (f *fences) overdue(s *servers.Server) bool {
	return stamp(s.Shard.AsOf()) < f.budgetOf(s).abandoned.get()
}

// awaitClock returns once the clock has reached a stamp, which can be ahead of a coarse clock.
func awaitClock(until stamp) { time.Sleep(localcache.Instant(until).Sub(localcache.Now())) }

func (f *fences) close() {
	f.mu.Lock()
	f.cancel()
	f.mu.Unlock()
	f.all.Wait()
}
