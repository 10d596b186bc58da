package loadcall

import (
	"slices"
	"strconv"
	"testing"
)

// A oneSlot is a limiter whose only slot is taken.
type oneSlot struct {
	Limiter
	holder  *Ticket
	waiting []*Ticket // oldest first
}

func newOneSlot(waiting int) *oneSlot {
	s := &oneSlot{Limiter: Limiter{Max: 1}}
	s.holder = s.Request(Foreground)
	s.arrive(waiting)
	return s
}

func (s *oneSlot) arrive(n int) {
	for range n {
		s.waiting = append(s.waiting, s.Request(Foreground))
	}
}

// serve passes the slot on n times, and reports whether it always went to the oldest ticket.
func (s *oneSlot) serve(n int) (inOrder bool) {
	inOrder = true
	for range n {
		s.holder.Release()
		i := slices.IndexFunc(s.waiting, granted)
		s.holder = s.waiting[i]
		s.waiting = slices.Delete(s.waiting, i, i+1)
		inOrder = inOrder && i == 0
	}
	return inOrder
}

func TestQueueDrawsOnlyWhileItIsTooLongForTheLostReader(t *testing.T) {
	s := newOneSlot(100)
	if !s.serve(80) {
		t.Error("the queue draws without a loss")
	}
	s.waiting[0].Lose()
	if !s.serve(10) {
		t.Error("20 tickets are drawn, although the reader had time for 80")
	}
	s.arrive(90)
	if s.serve(10) {
		t.Error("100 tickets keep their order, although the reader had time for 80")
	}
}

// The reader had time for 80 quick loads, but its own slow load could not afford to wait behind 10.
func TestReaderOfARunningLoadBlamesTheQueueThatItHasPassed(t *testing.T) {
	s := newOneSlot(110)
	s.serve(10)
	slow := s.holder
	s.Max, s.holder = 2, s.Request(Background) // its release hands out the second slot
	s.serve(70)
	slow.Lose()
	if s.serve(10) {
		t.Error("30 tickets keep their order")
	}
}

// A loader reads from one cache, from another, and from the first again.
func TestLongestWaitOfALoaderCountsInItsOwnQueue(t *testing.T) {
	var outer Call
	readers := ReaderCounts{shedder: shedder{limit: DefaultMaxOrphans, slots: new(Limiter)}}
	queueIn := func(s *oneSlot) *Ticket {
		s.arrive(1)
		ticket := s.waiting[len(s.waiting)-1]
		ticket.Follow(&readers, nil, &outer)
		s.arrive(20)
		return ticket
	}
	first, second := newOneSlot(80), newOneSlot(0)
	queueIn(first)
	first.serve(90)

	queueIn(second).Lose()
	if second.serve(21) {
		t.Error("a wait in another queue has prevented the draw")
	}
	second.holder.Release()

	queueIn(first).Lose()
	if !first.serve(20) {
		t.Error("32 tickets are drawn, although the loader has waited behind 80")
	}
}

func TestEmptyQueueForgetsTheLostReader(t *testing.T) {
	s := newOneSlot(10)
	s.waiting[0].Lose()
	s.serve(10)
	s.holder.Lose()
	s.arrive(50)
	if s.Losing() || !s.serve(50) {
		t.Error("the draw has outlasted its queue")
	}
}

func TestReaderThatHasNotWaitedStartsNoDraw(t *testing.T) {
	s := newOneSlot(50)
	s.holder.Lose()
	if !s.serve(50) {
		t.Error("the queue draws")
	}
}

func TestEachTicketOwnsTheLotsOfItsReaders(t *testing.T) {
	readers, want := []int{0, 1, 2, 3, 4, 4, 100}, []int{1, 1, 2, 0, 4, 4, 128}
	s := newOneSlot(len(readers))
	queue := &s.queues[Foreground]
	queue.moveLineToDraw()
	for i, n := range readers {
		s.waiting[i].raise(rankOf(n))
	}
	s.waiting[3].Release()
	got := make([]int, len(readers))
	for lot := range queue.draw.lots {
		got[slices.Index(s.waiting, queue.draw.ownerOf(lot))]++
	}
	if !slices.Equal(got, want) {
		t.Errorf("the tickets own %v lots, want %v", got, want)
	}
	if queue.lots != queue.draw.lots {
		t.Errorf("the queue counts %d lots, and its draw %d", queue.lots, queue.draw.lots)
	}
}

// BenchmarkSlot hands out one slot, and queues a new ticket.
func BenchmarkSlot(b *testing.B) {
	for _, order := range []string{"arrival", "lot"} {
		for _, waiting := range []int{1000, 100_000} {
			b.Run(order+"/"+strconv.Itoa(waiting), func(b *testing.B) {
				s := newOneSlot(waiting)
				if order == "lot" {
					s.waiting[0].Lose()
				}
				s.waiting = nil
				for b.Loop() {
					s.Request(Foreground)
					s.change(func() { s.held[Foreground]-- }) // as the unknown holder's Release would
				}
			})
		}
	}
}
