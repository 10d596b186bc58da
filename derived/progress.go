package derived

import "sync"

// A reader that finds an earlier computation waits for it, because the result is usually reusable. If it is not, the
// reader has had a setback, and needs the next computation. Setbacks at every level would double the wait per level.
// So a nested reader overtakes the earlier computation, by starting the next one beside it, in two cases:
//
//   - The earlier computation is delayed. A wait thus never includes the work that follows another reader's setback.
//   - The enclosing reads have had maxSetbacks, and the earlier computation needs further computations.
//
// Both together keep the wait linear in the depth. A computation whose nested reads all hit is never overtaken.
const maxSetbacks = 2

// A stage is how far a computation has come. It only rises.
type stage uint8

const (
	started   stage = iota
	nesting         // a nested read has needed a computation
	delayed         // a nested read, at any depth, has had a setback
	overtaken       // the next computation has started, so this result is not kept
)

// A progress is what a computation shares with its readers and its nested reads, whatever their types.
type progress struct {
	pass     *pass // of its reads
	setbacks int   // of the reads that enclose it

	mu       sync.Mutex
	stage    stage
	returned bool          // Compute has returned, so the stage is final
	risen    chan struct{} // closed when the stage rises; nil without a watcher
}

// raise reports whether the computation was still running. p is nil for an outermost read.
func (p *progress) raise(to stage) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.returned {
		return false
	}
	if to > p.stage && p.risen != nil {
		close(p.risen)
		p.risen = nil
	}
	p.stage = max(p.stage, to)
	return true
}

// watch returns the stage, and a channel that is closed when the stage rises.
func (p *progress) watch() (_ stage, returned bool, risen <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.risen == nil {
		p.risen = make(chan struct{})
	}
	return p.stage, p.returned, p.risen
}

// finish returns the final stage.
func (p *progress) finish() stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.returned = true
	return p.stage
}

// mayOvertake reports whether a nested read of p stops waiting for an earlier computation at a stage.
func (p *progress) mayOvertake(earlier stage) bool {
	return earlier >= delayed || earlier == nesting && p.setbacks >= maxSetbacks
}
