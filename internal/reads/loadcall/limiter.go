package loadcall

import (
	"math/rand/v2"
	"sync"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Priority orders the loads that wait for a Limiter.
type Priority int

// The priorities, highest first.
const (
	Nested     Priority = iota // another loader waits for the load
	Foreground                 // a user's read waits for the load
	Background
)

// A Limiter enforces MaxConcurrentLoads: each loader call of a cache needs a slot.
//
// A strict limit could deadlock. With one slot:
//
//  1. The loader of A takes the slot.
//  2. That loader reads B from the same cache, and misses.
//  3. The load of B waits for the slot, while the loader of A waits for B.
//
// So nested loads get one more slot for each loader that is blocked in a read. Other loads do not.
//
// Background loads leave a quarter of the slots to readers, rounded down, because only LoadTimeout ends a slow refresh.
// That share counts only their own slots. If it counted the readers' slots too, a busy cache would never refresh.
//
// Nested loads go first, because their outer loads have timeouts and may hold slots too. They leave a share to waiting
// readers, or a job that reads derived values would fail every direct read of their inputs.
//
// A load that waits for a slot holds no lease, and leaves the queue with its last reader. The limit has these costs:
//
//   - A load keeps its slot while it takes its lease. So a slow or paused Redis lowers the capacity.
//   - A GetMany without LoadMany needs a slot for each key, and a loader that reads its own cache needs two.
//   - In an overload, more reads fail than on a pool if there are very few slots, if batches overlap, if loaders read
//     several items in turn, or if late loads are not cancelled.
//   - A nested load's wait counts against its outer load's timeout, and an unlucky one waits that long.
//   - Queued refreshes can delay those of RefreshInvalidated.
//
// For the order within one priority, see ticketQueue.
type Limiter struct {
	Max int // 0 means no limit; the cache must then Request no slot

	mu      sync.Mutex
	blocked int
	held    [Background + 1]int // the slots that each priority holds

	// The first ticket that waits allocates the queues, so that thousands of caches without a limit stay small.
	queues []ticketQueue // by priority
	random rand.PCG      // unseeded, so that tests are repeatable
}

// Request takes a free slot, or queues for one. The caller must Release the ticket.
func (l *Limiter) Request(priority Priority) *Ticket {
	t := &Ticket{Granted: make(chan struct{}), limiter: l, priority: priority}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hasSlotFor(priority) { // then no queued ticket can use that slot
		l.grant(t)
		return t
	}
	if l.queues == nil {
		l.queues = make([]ticketQueue, Background+1)
	}
	t.queueing = &queueing{queuedAt: localcache.Now()}
	t.queue().push(t)
	return t
}

func (l *Limiter) grant(t *Ticket) {
	t.state = holding
	l.held[t.priority]++
	close(t.Granted)
}

// Queued returns how many calls wait for a slot.
func (l *Limiter) Queued() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.queues {
		n += l.queues[i].size
	}
	return n
}

// Losing reports whether a reader has given up since its queue was last empty.
func (l *Limiter) Losing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.queues {
		if l.queues[i].losing() {
			return true
		}
	}
	return false
}

// block counts the loaders that are blocked in a read of a cache. delta is 1 when such a wait begins, and -1 when it
// ends.
func (l *Limiter) block(delta int) {
	if l.Max > 0 {
		l.change(func() { l.blocked += delta })
	}
}

// change runs apply under the lock, and then gives the free slots to queued tickets.
func (l *Limiter) change(apply func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	apply()
	for priority, ok := l.next(); ok; priority, ok = l.next() {
		t := l.queues[priority].pop(l.held[priority], &l.random)
		t.grantedAt = localcache.Now()
		l.grant(t)
	}
}

// next returns the priority whose queue gets a slot now, if any. The caller holds the lock.
func (l *Limiter) next() (_ Priority, ok bool) {
	ready := func(p Priority) bool { return l.queues != nil && l.queues[p].size > 0 && l.hasSlotFor(p) }
	switch {
	case ready(Nested) && ready(Foreground):
		return l.nestedOrForeground(), true
	case ready(Nested):
		return Nested, true
	case ready(Foreground):
		return Foreground, true
	default:
		return Background, ready(Background)
	}
}

// nestedOrForeground chooses between those two queues. Foreground loads get their share only by lot, as in a pool.
// Otherwise two looping workers would keep that share from any number of nested loads.
func (l *Limiter) nestedOrForeground() Priority {
	nested, foreground := l.queues[Nested].lots, l.queues[Foreground].lots
	belowShare := l.held[Foreground] < l.readersShare()
	if belowShare && l.random.Uint64()%(nested+foreground) < foreground {
		return Foreground
	}
	return Nested
}

// readersShare returns how many slots Nested loads leave to Foreground loads: a quarter, but at least one of several.
// A larger share would run nested loads into their outer timeouts, or fill the outer cache's own limit.
func (l *Limiter) readersShare() int {
	if l.Max == 1 {
		return 0
	}
	return max(l.Max/4, 1)
}

// hasSlotFor reports whether a load of that priority may start now. The caller holds the lock.
func (l *Limiter) hasSlotFor(priority Priority) bool {
	free := l.Max - l.held[Nested] - l.held[Foreground] - l.held[Background]
	switch priority {
	case Nested:
		return free+l.blocked > 0
	case Background:
		return free > 0 && l.held[Background] < l.Max-l.Max/4
	default:
		return free > 0
	}
}
