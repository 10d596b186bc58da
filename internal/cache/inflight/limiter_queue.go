package inflight

import (
	"container/list"

	"github.com/go-nearcache/nearcache/localcache"
)

// A ticketQueue holds the waiting tickets of one priority. The next slot goes to the oldest ticket whose reader still
// has enough time, or else to the newest ticket. In plain FIFO order, an overload would fail almost every read:
//
//  1. The queue grows until the oldest reader has waited for nearly its whole timeout.
//  2. That reader gets the slot, and times out during its load.
//  3. The load is cancelled as an orphan, and the slot goes to a reader that has waited just as long.
//
// A ticket is passed over only once, so the cost of a slot does not depend on the length of the queue.
type ticketQueue struct {
	waiting    list.List // of *Ticket, oldest first
	passedOver list.List // of *Ticket, oldest first; all are older than the waiting tickets
}

func (q *ticketQueue) len() int { return q.waiting.Len() + q.passedOver.Len() }

func (q *ticketQueue) push(t *Ticket) { t.place = q.waiting.PushBack(t) }

func (q *ticketQueue) remove(t *Ticket) {
	q.waiting.Remove(t.place) // a list ignores the elements of another list
	q.passedOver.Remove(t.place)
	t.place = nil
}

// pop removes the ticket that gets the next slot. The queue must not be empty.
func (q *ticketQueue) pop(now localcache.Instant, usual *usualDurations) *Ticket {
	for q.waiting.Len() > 0 {
		oldest := ticketAt(q.waiting.Front())
		if oldest.deadline == 0 || oldest.deadline.Sub(now) >= usual.needed(oldest.class) {
			break
		}
		q.waiting.Remove(oldest.place)
		oldest.place = q.passedOver.PushBack(oldest)
	}
	t := ticketAt(q.next(now))
	q.remove(t)
	return t
}

func (q *ticketQueue) next(now localcache.Instant) *list.Element {
	// A ticket outlasts its deadline only if later readers share its load. Their deadlines are unknown, so the ticket
	// gets its place back. Otherwise a hot key could starve.
	if oldest := q.passedOver.Front(); oldest != nil && ticketAt(oldest).deadline < now {
		return oldest
	}
	if q.waiting.Len() > 0 {
		return q.waiting.Front()
	}
	return q.passedOver.Back()
}

func ticketAt(place *list.Element) *Ticket { return place.Value.(*Ticket) }
