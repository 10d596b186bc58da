package starvation

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Go runs goroutines in turn, and has no priorities. If misses arrive faster than a process can serve them, every step
// of a handshake, a heartbeat or a fetch waits behind all of them, often for a second. Those steps then time out, L1
// stays empty, and so the misses go on.
//
// A queue ends that: new misses wait outside the run queue, and begin whenever the process is idle. So the work that
// has begun comes first, and a reader that runs out of time in the queue has cost almost nothing. The queue leaves no
// CPU time unused, and does not limit how many misses wait for Redis or for a loader.
//
// Its victim is a process that has many misses, and that other work keeps busy all the time. Those misses wait for
// maxLateTurns in vain, once in each busyTime.

const (
	manyMisses = 16 // fewer running misses cannot be why the process is late

	idleSleep = time.Millisecond     // lets the runtime poll the network
	idleTurn  = 4 * time.Millisecond // the process is idle if that sleep and a wait behind the others take no longer

	idleTime = time.Millisecond // how long the queue stays open after an idle turn
	busyTime = time.Minute      // how long it stays open after maxLateTurns without one
)

// A queue holds readers back until the process is idle.
type queue struct {
	openUntil atomic.Pointer[time.Time]

	first     chan struct{} // full while a reader waits; that reader takes the turns, and owns lateTurns
	lateTurns int
}

func (q *queue) isOpen() bool {
	until := q.openUntil.Load()
	return until != nil && time.Now().Before(*until)
}

func (q *queue) open(period time.Duration) {
	q.lateTurns = 0
	q.openUntil.Store(new(time.Now().Add(period)))
}

// Queues reports whether a new miss should call AwaitIdle: the process is overloaded and has many misses, or readers
// from such an overload still wait.
func (d *Detector) Queues() bool {
	crowded := d.Overloaded() && d.Misses.Load() >= manyMisses
	return (crowded || len(d.queue.first) > 0) && !d.queue.isOpen()
}

// AwaitIdle waits behind earlier callers until the process has no other work, or ctx ends. The first caller also
// leaves once closed returns an error.
func (d *Detector) AwaitIdle(ctx context.Context, closed func() error) {
	q := &d.queue
	select {
	case q.first <- struct{}{}:
		defer func() { <-q.first }()
	case <-ctx.Done():
		return
	}
	for !q.isOpen() && closed() == nil {
		began := time.Now()
		if background.Pause(ctx, idleSleep) != nil {
			return
		}
		d.Yield()
		if time.Since(began) <= idleTurn {
			q.open(idleTime)
			return
		}
		if q.lateTurns++; q.lateTurns == maxLateTurns {
			q.open(busyTime)
		}
	}
}
