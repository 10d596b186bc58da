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
// Its victim is a process that has many misses, and that other work keeps busy. So the queue gives up after a few late
// turns. It tries longer only after an idle turn, which shows that the process has no such work.

const (
	manyMisses = 16 // fewer running misses cannot be why the process is late

	idleSleep = time.Millisecond     // lets the runtime poll the network
	idleTurn  = 4 * time.Millisecond // the process is idle if that sleep and a wait behind the others take no longer

	idleTime = time.Millisecond // how long the queue stays open after an idle turn
	busyTime = time.Second      // how long it stays open after it has given up

	trialTurns  = 3  // the late turns after which the queue gives up
	provenTurns = 10 // the same, within proofTime after an idle turn
	proofTime   = 10 * time.Second
)

// A queue holds readers back until the process is idle.
type queue struct {
	openUntil atomic.Pointer[time.Time]

	first     chan struct{} // full while a reader waits; that reader takes the turns, and owns the fields below
	lateTurns int
	lastIdle  time.Time // zero after the queue has given up
}

func (q *queue) isOpen() bool {
	until := q.openUntil.Load()
	return until != nil && time.Now().Before(*until)
}

func (q *queue) noteIdleTurn() {
	q.lateTurns, q.lastIdle = 0, time.Now()
	q.openUntil.Store(new(q.lastIdle.Add(idleTime)))
}

func (q *queue) noteLateTurn() {
	limit := trialTurns
	if time.Since(q.lastIdle) < proofTime {
		limit = provenTurns
	}
	q.lateTurns++
	if q.lateTurns >= limit {
		q.lateTurns, q.lastIdle = 0, time.Time{}
		q.openUntil.Store(new(time.Now().Add(busyTime)))
	}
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
			q.noteIdleTurn()
			return
		}
		q.noteLateTurn()
	}
}
