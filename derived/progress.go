package derived

import "sync"

// maxSetbacks limits the futile waits in a chain of nested reads.
//
// A reader that finds an earlier computation of its key waits for it, because the result is usually reusable. If the
// result is outdated, the wait was futile (a setback), and the reader needs the next computation. Setbacks at every
// level of nesting would double the wait per level. So in two cases a nested reader overtakes the earlier computation,
// by starting the next computation at once:
//
//   - A nested read of the earlier computation has had a setback. So a wait never includes the recomputation that
//     follows another reader's setback.
//   - The enclosing reads have had maxSetbacks, and the earlier computation needs further computations.
//
// Together, the two rules keep the wait linear in the depth. A computation whose nested reads all hit is never
// overtaken.
const maxSetbacks = 2

// A stage is how far a computation has come. Waiting readers use it to decide whether to start their own computation
// instead: see maxSetbacks. It only rises.
type stage uint8

const (
	started   stage = iota
	nesting         // a nested read has needed a computation
	delayed         // a nested read, at any depth, has waited for a result that it could not reuse
	overtaken       // the key's next computation has started, so this result is not cached
)

// A progress tells the readers of a running computation which stage it has reached. Its nested reads raise the stage.
type progress struct {
	pass     *pass // the outermost read whose computations the reads inside Compute share
	setbacks int   // futile waits of the enclosing reads: see maxSetbacks

	mu       sync.Mutex
	stage    stage
	returned bool          // Compute has returned, so the stage is final
	risen    chan struct{} // closed when the stage rises; nil without a watcher
}

// raise advances the stage and wakes the waiting readers. It does nothing and returns false if Compute has returned, or
// if p is nil, as for an outermost read.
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

// finish records that Compute has returned, and returns the final stage.
func (p *progress) finish() stage {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.returned = true
	return p.stage
}

// mayOvertake reports whether a nested read of p should start its own computation, instead of waiting for an earlier
// computation at the given stage: see maxSetbacks.
func (p *progress) mayOvertake(earlier stage) bool {
	return earlier >= delayed || earlier == nesting && p.setbacks >= maxSetbacks
}
