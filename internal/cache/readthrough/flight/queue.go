package flight

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
)

// A queue holds the flights of one read that wait for a loader call. A limited number of workers make these calls. A
// flight that waits for another load or a lease is parked, and occupies no worker. Another reader that needs a queued
// key steals its flight, so that it does not wait for the whole batch.
type queue struct {
	long bool // the read has more keys than one loader call takes; never changes

	mu      sync.Mutex
	ready   []*Flight // its array keeps dequeued flights until the read ends; no flight points back to the queue
	workers int
	started bool // a worker has taken flights

	starting atomic.Int32 // workers that are about to look at the queue; the others are busy with a call
	parked   parked
}

// enqueue queues the flights that Redis did not answer for the loader. A flight that has found a lease waits for that
// lease instead.
func (d *Driver) enqueue(flights []*Flight) {
	ready := make([]*Flight, 0, len(flights))
	for _, f := range flights {
		d.AddReader()
		if f.Step == fetch.WaitForLease {
			d.await(f, nil)
			continue
		}
		lingers := f.waited && d.plan.LoadsBatches()
		if lingers {
			d.queue.parked.returned.Store(true)
		}
		f.Status.Set(miss.Progress{State: miss.Queued, Lingers: lingers, Loader: d.plan.Reader})
		f.queued.Store(true)
		if f.Stealable {
			f.Status.Wake() // a reader that has joined the flight may now steal it: see steal.go
		}
		ready = append(ready, f)
	}
	if len(ready) > 0 {
		d.AddToQueue(ready)
	}
}

// AddToQueue adds flights to the queue, and starts the workers that they need. A flight may be in the queues of several
// reads. The first worker that reaches it loads it.
func (d *Driver) AddToQueue(flights []*Flight) {
	d.AddReader()
	q := &d.queue
	q.mu.Lock()
	q.ready = append(q.ready, flights...)
	calls := (len(q.ready) + d.batchSize() - 1) / d.batchSize()
	more := max(min(calls-int(q.starting.Load()), d.maxWorkers()-q.workers), 0)
	q.workers += more
	q.starting.Add(int32(more))
	q.mu.Unlock()
	for range more {
		if !d.spawn(d.work) {
			q.starting.Add(-1)
			for flights, ok := d.dequeue(); ok; flights, ok = d.dequeue() {
				d.fail(flights, errs.ErrClosed)
			}
		}
	}
}

// abandoned reports whether the read's queued loads have lost their purpose, usually because the caller's context has
// ended. If fail-safe has answered the caller, or the read is background work, the loads are for later readers. They
// are then also abandoned when the cache closes.
func (d *Driver) abandoned() bool {
	unawaited := d.caller.left.Load() || d.plan.Priority == loadcall.Background
	return d.Borrow().GaveUp() || unawaited && d.Lifetime.Err() != nil
}

// maxWorkers returns how many loader calls of the read may run at once. An abandoned read gets only one worker, and
// readers that still want one of its keys steal that key's flight. Loads that may share the caller's transaction also
// run one at a time.
func (d *Driver) maxWorkers() int {
	if d.abandoned() || d.Serial() {
		return 1
	}
	return background.MaxParallel
}

// Serial reports whether the read's loader calls must not overlap.
func (d *Driver) Serial() bool { return d.plan.Batch && d.Borrow().Serial() }

func (d *Driver) batchSize() int {
	if d.plan.LoadMany != nil {
		return miss.MaxBatch
	}
	return 1
}

// fits reports whether a flight may join a loader call. All flights of a call must have the same time limit.
func (d *Driver) fits(f *Flight, call []*Flight) bool {
	return len(call) == 0 || len(call) < d.batchSize() && f.short.Limit == call[0].short.Limit
}

// dequeue takes the flights for one loader call from the queue. If it reports false, the worker must exit.
//
// If a batch is abandoned, dequeue drops the flights that no reader waits for. The batch's first loader call always
// runs, so that even callers with a very short deadline fill the cache.
func (d *Driver) dequeue() (flights []*Flight, ok bool) {
	q := &d.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	drops := d.plan.Batch && q.started && d.abandoned()
	surplus := q.workers > d.maxWorkers()
	for ; !surplus && len(q.ready) > 0 && d.fits(q.ready[0], flights); q.ready = q.ready[1:] {
		switch f := q.ready[0]; {
		case !f.queued.CompareAndSwap(true, false):
		case drops && !d.hasReader(f.Key):
			d.end(f, miss.Outcome{Err: miss.ErrDropped})
		default:
			if flights == nil {
				flights = make([]*Flight, 0, min(len(q.ready), d.batchSize()))
			}
			flights = append(flights, f)
			q.started = true
		}
	}
	if len(flights) == 0 {
		q.workers--
	}
	return flights, len(flights) > 0
}

func (d *Driver) work(ctx context.Context) {
	retired := false
	defer func() {
		if !retired { // the user's code has called runtime.Goexit, so start another worker
			d.queue.mu.Lock()
			d.queue.workers--
			d.queue.mu.Unlock()
			d.AddToQueue(nil)
		}
	}()
	for {
		d.linger(ctx)
		d.queue.starting.Add(-1)
		flights, ok := d.dequeue()
		if !ok {
			break
		}
		d.guarded(flights, func() { d.loadAndStore(ctx, flights) })
		d.queue.starting.Add(1)
		if d.plan.Batch && d.plan.Load != nil {
			d.AddToQueue(nil) // more workers may start if the load has shown that it uses no transaction
		}
	}
	retired = true
}
