package conn

import "sync/atomic"

// A writeProgress keeps a write of a detachedCall ahead of its caller's next command. The caller may leave before
// rueidis checks the context, because the write is then never sent. It may also leave once the write has its place in
// the connection's queue. In between, the caller waits, as it would with rueidis alone. Otherwise:
//
//  1. The queue is full, so the goroutine waits for room. The caller times out, and leaves.
//  2. Redis answers. The caller's next write finds room first, and succeeds.
//  3. The earlier write enters the queue, and overwrites the newer value.
//
// A Backlog keeps the queue from filling on a silent server, so that wait is rare. The zero value is for commands whose
// order does not matter.
type writeProgress struct{ step atomic.Uint32 }

// The steps. A write may be queueing several times, for example after a redirection.
const (
	unordered   = iota
	notQueueing // the write is unsent or queued
	queueing    // rueidis has checked the context, and may be waiting for room
	awaited     // the caller's context has ended while the write was queueing; this step is final
)

func (p *writeProgress) keepOrder() { p.step.Store(notQueueing) }

// beginQueueing must precede the check of the context. A caller who has just left then never finds its write sent.
func (p *writeProgress) beginQueueing() { p.advance(notQueueing, queueing) }

// endQueueing reports whether the caller is waiting for rueidis, which must then see the end of the context.
func (p *writeProgress) endQueueing() (isAwaited bool) {
	p.advance(queueing, notQueueing)
	return p.step.Load() == awaited
}

// await reports whether a caller whose context has ended must wait until rueidis returns.
func (p *writeProgress) await() bool { return p.advance(queueing, awaited) }

func (p *writeProgress) advance(from, to uint32) bool {
	return p.step.Load() == from && p.step.CompareAndSwap(from, to)
}
