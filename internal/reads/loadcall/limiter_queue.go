package loadcall

import (
	"container/list"
	"math/rand/v2"
)

// A ticketQueue holds the waiting tickets of one priority. They get their slots in the order of their arrival. While
// the queue is too long for the last reader that gave up, they are drawn by lot instead, as in database/sql's pool.
//
// Each order alone fails reads that the other answers:
//
//   - In an overload, the oldest ticket's reader is about to leave, so almost every read fails. So does every hurried
//     read behind the backlog of a job.
//   - A draw leaves a few unlucky tickets waiting, although a burst or a pool of workers would fit.
//
// An unlucky ticket has seen more slots go by than the queue is long, so the loss of its reader ends the draw.
// Otherwise a draw would sustain itself in a queue that never empties.
type ticketQueue struct {
	draw draw
	line list.List // of *Ticket, oldest first; they are newer than the tickets in the draw, and wait behind those
	size int       // the tickets in both
	lots uint64    // of those tickets

	served int64 // how many tickets have got a slot

	// tooLong is how many waiting and running loads are too many for the last reader that gave up. It is 0 if no reader
	// has given up since the queue was empty.
	tooLong int64
}

func (q *ticketQueue) losing() bool { return q.tooLong > 0 }

func (q *ticketQueue) push(t *Ticket) {
	t.state = inLine
	t.linePlace = q.line.PushBack(t)
	t.servedBefore = q.served
	q.size++
	q.lots += t.lots()
}

func (q *ticketQueue) remove(t *Ticket) {
	if t.state == inLine {
		q.line.Remove(t.linePlace)
	} else {
		q.draw.remove(t)
	}
	q.size--
	q.lots -= t.lots()
	if q.size == 0 {
		q.tooLong = 0
	}
}

// raise gives a waiting ticket a higher rank.
func (q *ticketQueue) raise(t *Ticket, rank int) {
	q.lots += 1<<rank - t.lots()
	if t.state == inLine {
		t.rank = rank
		return
	}
	q.draw.remove(t)
	t.rank = rank
	q.draw.add(t)
}

// pop removes the ticket that gets the next slot, while other loads of its priority are running. The queue must not be
// empty.
func (q *ticketQueue) pop(running int, random *rand.PCG) (t *Ticket) {
	loads := int64(q.size + running + 1) // with the load that has just ended
	if q.losing() && loads >= q.tooLong {
		q.moveLineToDraw()
	}
	if q.draw.lots > 0 {
		t = q.draw.ownerOf(random.Uint64() % q.draw.lots)
	} else {
		t = ticketAt(q.line.Front())
	}
	q.remove(t)
	q.served++
	t.passed = q.served - t.servedBefore + int64(running)
	return t
}

// moveLineToDraw moves each ticket only once, so the cost of a slot does not depend on the length of the queue.
func (q *ticketQueue) moveLineToDraw() {
	for q.line.Len() > 0 {
		t := ticketAt(q.line.Front())
		q.line.Remove(t.linePlace)
		t.state = inDraw
		q.draw.add(t)
	}
}

// lose records that a reader has given up on a ticket. Suppose that 50 slots were handed out since the ticket queued.
// That reader had time for those loads and for no more, so 51 are too many. If the ticket got its slot behind only 20
// loads, then its own load is slow, and 21 are already too many.
//
// If its loader has read several items in turn, the longest of those waits counts. The last wait is often short, so an
// unlucky reader would look hurried, and keep up the draw.
func (q *ticketQueue) lose(t *Ticket) {
	if q.size == 0 {
		return
	}
	q.tooLong = q.served - t.servedBefore + 1
	if t.state == holding {
		q.tooLong = min(q.tooLong, t.passed)
	}
	q.tooLong = max(q.tooLong, t.passedEarlier)
}

func ticketAt(place *list.Element) *Ticket { return place.Value.(*Ticket) }
