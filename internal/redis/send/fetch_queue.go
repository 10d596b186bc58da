package send

import (
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

const (
	// A round trip takes half of a long queue, but at least minFetchBatch fetches. The rest can then be sent while the
	// server answers the first half.
	minFetchBatch = 32

	// After maxQueueWait, queued fetches are sent without waiting for the running round trips, whose connection may
	// hang. The wait is longer than a round trip in a data center.
	maxQueueWait = 5 * time.Millisecond
)

// A fetchQueue merges concurrent fetches into one round trip, with one MGET where usesMGET allows it. The first
// maxRoundTrips go out at once, on their readers' goroutines. Later fetches wait, and share the next round trip.
// Without the queue, 64 readers get 45 % fewer misses a second. The batcher cannot replace it, because a pipeline still
// has one GET per key.
type fetchQueue struct {
	send  func([]*fetch) // makes one round trip, and calls deliver
	spare sync.Pool      // of *fetch

	mu      sync.Mutex
	running int         // the number of running round trips
	waiting []*fetch    // the queue; empty while running is below maxRoundTrips
	overdue *time.Timer // calls flushOverdue after maxQueueWait
	closed  bool
	loops   sync.WaitGroup
}

// enter queues a fetch if maxRoundTrips are already running. Otherwise it returns nil, and the caller makes the round
// trip itself and then calls leave.
func (q *fetchQueue) enter(key string, fromPrimary bool) *fetch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running < maxRoundTrips || q.closed {
		q.running++
		return nil
	}
	f, ok := q.spare.Get().(*fetch)
	if !ok {
		f = &fetch{done: make(chan struct{}, 1)}
	}
	f.key, f.fromPrimary = key, fromPrimary
	q.waiting = append(q.waiting, f)
	if len(q.waiting) == 1 {
		q.startTimer()
	}
	return f
}

// recycle returns a queued fetch to the pool of spare ones, after its reader has copied the result.
func (q *fetchQueue) recycle(f *fetch) {
	*f = fetch{done: f.done}
	q.spare.Put(f)
}

// leave ends a round trip, and starts the next if fetches wait.
func (q *fetchQueue) leave() {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch := q.next()
	if batch != nil {
		q.run(batch)
	}
}

// run sends batches until the queue is empty. The caller holds the lock.
func (q *fetchQueue) run(batch []*fetch) {
	q.loops.Go(func() {
		for batch != nil {
			q.send(batch)
			q.mu.Lock()
			batch = q.next()
			q.mu.Unlock()
		}
	})
}

// next takes the next batch from the queue after a round trip has ended. If the queue is empty, it counts that round
// trip as finished and returns nil. The caller holds the lock.
func (q *fetchQueue) next() []*fetch {
	if len(q.waiting) == 0 {
		q.running--
		return nil
	}
	share := min(len(q.waiting)/maxRoundTrips, maxBatch)
	n := min(len(q.waiting), max(minFetchBatch, share))
	batch := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	if len(q.waiting) > 0 {
		q.startTimer()
	}
	return batch
}

func (q *fetchQueue) startTimer() {
	if q.overdue == nil {
		q.overdue = time.AfterFunc(maxQueueWait, q.flushOverdue)
	} else {
		q.overdue.Reset(maxQueueWait)
	}
}

// flushOverdue sends the waiting fetches although the limit of round trips is reached.
func (q *fetchQueue) flushOverdue() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) > 0 {
		q.running++
		q.run(q.next())
	}
}

// spawn runs a background read, such as a probe or a hedged read, on a goroutine that close waits for. After close it
// does nothing.
func (q *fetchQueue) spawn(fetch func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.loops.Go(fetch)
	}
}

// deliver wakes the readers of a batch. err is the failure of the round trip, or nil.
func deliver(batch []*fetch, err error) {
	for _, f := range batch {
		if err != nil {
			f.Err = err
		}
		f.done <- struct{}{}
	}
}

// close fails the waiting fetches, and waits for the shared round trips.
func (q *fetchQueue) close() {
	q.mu.Lock()
	deliver(q.waiting, errs.ErrClosed)
	q.closed, q.waiting = true, nil
	if q.overdue != nil {
		q.overdue.Stop()
	}
	q.mu.Unlock()
	q.loops.Wait()
}
