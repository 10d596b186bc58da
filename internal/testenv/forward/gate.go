package forward

import (
	"sync"
	"time"
)

// A Gate holds back one direction of a relay while it is shut. The zero value is open.
type Gate struct {
	mu     sync.Mutex
	opened chan struct{} // nil while the gate is open; Open closes it
	step   chan struct{}
}

// Shut makes Pass wait. It does nothing if the gate is shut.
func (g *Gate) Shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened == nil {
		g.opened, g.step = make(chan struct{}), make(chan struct{})
	}
}

// Open lets all callers of Pass through.
func (g *Gate) Open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
}

// Step lets one caller of Pass through a shut gate. It reports false if none arrives in time.
func (g *Gate) Step(timeout time.Duration) bool {
	g.mu.Lock()
	step := g.step
	g.mu.Unlock()
	select {
	case step <- struct{}{}:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Pass waits until the gate lets the caller through. It reports false if done is closed first.
func (g *Gate) Pass(done <-chan struct{}) bool {
	g.mu.Lock()
	opened, step := g.opened, g.step
	g.mu.Unlock()
	if opened == nil {
		return true
	}
	select {
	case <-opened:
	case <-step:
	case <-done:
		return false
	}
	return true
}
