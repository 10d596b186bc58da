package fleet

import (
	"context"
	"sync"
	"time"
)

// A processor shares its cores equally among the running queries. A query uses at most one core.
type processor struct {
	cores int

	mu      sync.Mutex
	running int
	changed chan struct{} // is closed and replaced when running changes
}

func newProcessor(cores int) *processor {
	return &processor{cores: cores, changed: make(chan struct{})}
}

// query returns when the query has used a core for the time that it costs.
func (p *processor) query(ctx context.Context, cost time.Duration) error {
	p.add(1)
	defer p.add(-1)
	for {
		share, changed := p.share()
		began := time.Now()
		select {
		case <-time.After(time.Duration(float64(cost) / share)):
			return nil
		case <-changed:
			cost -= time.Duration(float64(time.Since(began)) * share)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (p *processor) add(queries int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running += queries
	close(p.changed)
	p.changed = make(chan struct{})
}

// share returns the part of a core that each query gets, until the channel is closed.
func (p *processor) share() (float64, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return min(1, float64(p.cores)/float64(p.running)), p.changed
}
