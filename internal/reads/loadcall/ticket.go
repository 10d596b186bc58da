package loadcall

import (
	"container/list"

	"github.com/go-nearcache/nearcache/localcache"
)

// A Ticket is a request for one of a Limiter's slots. It first waits in a queue, and then holds the slot. The limiter's
// lock guards the fields that change.
type Ticket struct {
	Granted chan struct{} // closed when the ticket gets its slot

	limiter   *Limiter
	priority  Priority
	state     ticketState
	*queueing // nil if a slot was free
}

type ticketState uint8

const (
	inLine ticketState = iota
	inDraw
	holding
	released
)

// queueing is the part of a Ticket that has had to wait.
type queueing struct {
	linePlace *list.Element
	drawPlace int // an index of draw.byRank[rank]
	rank      int // for the most readers that it has had at once: see draw

	queuedAt, grantedAt localcache.Instant

	servedBefore  int64 // ticketQueue.served at queuedAt
	passed        int64 // the loads that were ahead of it or running, and its own; set at grantedAt
	passedEarlier int64 // the most that an earlier ticket of its outer calls has passed in the same queue
	lost          bool  // a reader has given up

	unfollow []func() // see Follow
}

// Waited reports whether the ticket has found no free slot. It may be called on nil.
func (t *Ticket) Waited() bool { return t != nil && t.queueing != nil }

func (t *Ticket) isQueued() bool { return t.state == inLine || t.state == inDraw }

func (t *Ticket) lots() uint64 { return 1 << t.rank }

func (t *Ticket) queue() *ticketQueue { return &t.limiter.queues[t.priority] }

// Release leaves the queue or frees the slot. It may be called on nil, and more than once, but not concurrently.
func (t *Ticket) Release() {
	if t == nil {
		return
	}
	t.limiter.change(func() {
		if t.isQueued() {
			t.queue().remove(t)
		} else if t.state == holding {
			t.limiter.held[t.priority]--
		}
		t.state = released
	})
	t.stopFollowing()
}

// Lose tells the ticket's queue that a reader has given up. Only the first reader counts, because later ones have not
// waited as long as the ticket. Lose may be called on nil.
func (t *Ticket) Lose() {
	if !t.Waited() {
		return // the order of the queue is not to blame
	}
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	if !t.lost && t.state != released {
		t.lost = true
		t.queue().lose(t)
	}
}

// raise gives a waiting ticket the lots of a rank, unless it has more. It may be called on nil.
func (t *Ticket) raise(rank int) {
	if t == nil || rank == 0 {
		return
	}
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	if t.isQueued() && rank > t.rank {
		t.queue().raise(t, rank)
	}
}

// comeAfter records how many loads an earlier ticket of an outer call has passed in the same queue.
func (t *Ticket) comeAfter(passed int64) {
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	t.passedEarlier = max(t.passedEarlier, passed)
}

// isLate reports whether the ticket was queued for most of the time since an earlier instant, and other tickets still
// wait. It may be called on nil.
func (t *Ticket) isLate(since localcache.Instant) bool {
	if !t.Waited() {
		return false
	}
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	now := localcache.Now()
	others, waitedUntil := t.queue().size, t.grantedAt
	if t.isQueued() {
		others, waitedUntil = others-1, now
	}
	return others > 0 && 2*waitedUntil.Sub(t.queuedAt) >= now.Sub(since)
}
