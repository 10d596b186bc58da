package inflight

import (
	"container/list"
	"sync"
)

// A Priority orders the loads that wait for a Limiter.
type Priority int

// The priorities, highest first.
const (
	Nested     Priority = iota // another loader waits for it
	Foreground                 // a user waits for it
	Background
)

// A Limiter bounds the concurrent loader calls of one cache. The zero value has no limit.
//
// A loader that waits for a read of its own may be waiting for a call that needs its slot. So nested loads may use the slots of
// such loaders, which rules out a deadlock. Other loads may not.
type Limiter struct {
	Max int // 0 means no limit

	mu             sync.Mutex
	calls, blocked int
	queues         [Background + 1]list.List // of *Ticket
}

// A Ticket is a place in the queue of a Limiter, and then a slot.
type Ticket struct {
	Granted chan struct{} // closed when the ticket becomes a slot

	limiter *Limiter
	queue   *list.List
	place   *list.Element // nil unless it is queued
	holds   bool
}

// Request queues for a slot. The caller must Release the ticket.
func (l *Limiter) Request(priority Priority) *Ticket {
	t := &Ticket{Granted: make(chan struct{}), limiter: l, queue: &l.queues[priority]}
	l.change(func() { t.place = t.queue.PushBack(t) })
	return t
}

// Release leaves the queue or frees the slot. It may be called on nil, and more than once.
func (t *Ticket) Release() {
	if t == nil {
		return
	}
	t.limiter.change(func() {
		if t.place != nil {
			t.queue.Remove(t.place)
		} else if t.holds {
			t.limiter.calls--
		}
		t.place, t.holds = nil, false
	})
}

// Queued returns how many calls wait for a slot.
func (l *Limiter) Queued() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.queues {
		n += l.queues[i].Len()
	}
	return n
}

// block counts calls that begin (1) or end (-1) to wait for reads of their own.
func (l *Limiter) block(delta int) {
	if l.Max > 0 {
		l.change(func() { l.blocked += delta })
	}
}

// change applies a change, and grants the slots that are free afterwards.
func (l *Limiter) change(apply func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	apply()
	for priority := range l.queues {
		limit := l.Max
		if Priority(priority) == Nested {
			limit += l.blocked
		}
		for queue := &l.queues[priority]; queue.Len() > 0 && l.calls < limit; l.calls++ {
			t := queue.Remove(queue.Front()).(*Ticket)
			t.place, t.holds = nil, true
			close(t.Granted)
		}
	}
}
