package fleet

import (
	"sync"
	"time"
)

// A gauge finds the highest number of calls that have run at once.
//
// A number counts only if virtual time passes at it. A cancelled call may free its slot at the instant of its return,
// and the order within that instant is random.
type gauge struct {
	mu               sync.Mutex
	running, highest int
	changed          time.Time
}

func (g *gauge) add(calls int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if now := time.Now(); now.After(g.changed) {
		g.highest = max(g.highest, g.running)
		g.changed = now
	}
	g.running += calls
}

func (g *gauge) peak() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.highest
}
