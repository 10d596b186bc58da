package peers

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// keptFences is how many heartbeats in a row must be slow to raise a starved node's estimate, as on a tracking
// connection.
const keptFences = 8

// A pace estimates from the heartbeats how long a fence takes. Readers skip a fence that would take too long.
type pace struct {
	starved atomic.Bool // the process was starved during the latest slow heartbeat

	mu    sync.Mutex
	began time.Time       // of the heartbeat in progress, or zero
	took  []time.Duration // of the latest heartbeats, the newest first
}

func (p *pace) begin() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.began = time.Now()
	return p.began
}

func (p *pace) end() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	took := time.Since(p.began)
	p.began = time.Time{}
	p.took = slices.Insert(p.took[:min(len(p.took), keptFences-1)], 0, took)
	return took
}

// fence returns the estimate. In a starved process, one slow heartbeat says little about the broker. It would make all
// readers fetch, which would keep the heartbeats slow.
func (p *pace) fence() (estimate time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.took) > 0 {
		if p.starved.Load() {
			return slices.Min(p.took)
		}
		estimate = p.took[0]
	}
	if !p.began.IsZero() { // a new fence would take at least as long as the pending heartbeat already has
		estimate = max(estimate, time.Since(p.began))
	}
	return estimate
}
