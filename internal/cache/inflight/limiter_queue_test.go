package inflight

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

const ms = time.Millisecond

// needing450 gives the tickets of queueOf a usual duration for which they need 450 ms.
var needing450 = &usualDurations{300 * ms}

// at returns an instant of a test's own clock.
func at(d time.Duration) localcache.Instant { return localcache.Instant(0).Add(d) }

// queueOf returns a queue with one ticket for each deadline, oldest first.
func queueOf(deadlines ...time.Duration) (*ticketQueue, []*Ticket) {
	q := new(ticketQueue)
	var tickets []*Ticket
	for _, deadline := range deadlines {
		tickets = append(tickets, &Ticket{deadline: at(deadline)})
		q.push(tickets[len(tickets)-1])
	}
	return q, tickets
}

func TestOrderOfSlots(t *testing.T) {
	const now = 1000 * ms
	for name, test := range map[string]struct {
		deadlines []time.Duration
		order     []int
	}{
		"all readers have time":        {[]time.Duration{1500 * ms, 1450 * ms, 1600 * ms}, []int{0, 1, 2}},
		"late readers come last":       {[]time.Duration{1100 * ms, 1449 * ms, 1450 * ms, 1500 * ms}, []int{2, 3, 1, 0}},
		"no reader has time":           {[]time.Duration{1100 * ms, 1200 * ms, 1300 * ms}, []int{2, 1, 0}},
		"no deadline keeps its place":  {[]time.Duration{1100 * ms, 1500 * ms, 0, 1600 * ms}, []int{1, 2, 3, 0}},
		"later readers share a ticket": {[]time.Duration{900 * ms, 1100 * ms, 1500 * ms}, []int{0, 2, 1}},
		"readers are only cancellable": {[]time.Duration{0, 0, 0}, []int{0, 1, 2}},
	} {
		q, tickets := queueOf(test.deadlines...)
		var order []int
		for q.len() > 0 {
			order = append(order, slices.Index(tickets, q.pop(at(now), needing450)))
		}
		if !slices.Equal(order, test.order) {
			t.Errorf("%s: the tickets got their slots in the order %v, want %v", name, order, test.order)
		}
	}
}

func TestPassedOverTicketGetsItsPlaceBackAfterItsDeadline(t *testing.T) {
	q, tickets := queueOf(100*ms, 1000*ms, 1000*ms)
	if q.pop(at(50*ms), needing450) != tickets[1] {
		t.Fatal("the late ticket was not passed over")
	}
	if q.pop(at(101*ms), needing450) != tickets[0] {
		t.Error("the ticket that later readers share was passed over again")
	}
}

func TestPassedOverTicketLeavesTheQueue(t *testing.T) {
	q, tickets := queueOf(100*ms, 200*ms, 1000*ms)
	q.pop(at(50*ms), needing450)
	q.remove(tickets[1])
	if q.len() != 1 || q.pop(at(50*ms), needing450) != tickets[0] {
		t.Error("the queue does not hold exactly the remaining ticket")
	}
}

func TestDeadlineOfANestedRead(t *testing.T) {
	for _, test := range []struct{ own, outer, want localcache.Instant }{
		{0, 0, 0}, {5, 0, 5}, {0, 7, 7}, {5, 7, 5}, {7, 5, 5},
	} {
		call := &Call{ReaderDeadline: test.outer}
		if got := call.DeadlineOf(test.own); got != test.want {
			t.Errorf("a read with the deadline %d under a reader with %d counts with %d, want %d",
				test.own, test.outer, got, test.want)
		}
	}
}

// Every waiting reader is late, which is the worst case for a search of the queue.
func BenchmarkSlotInALongQueue(b *testing.B) {
	for _, waiting := range []int{1_000, 10_000, 100_000} {
		b.Run(strconv.Itoa(waiting), func(b *testing.B) {
			l := Limiter{Max: 1}
			deadline := localcache.Now().Add(time.Hour)
			holder := l.Request(Foreground, deadline)
			l.usual.record(classOf(time.Hour), time.Hour)
			for range waiting {
				l.Request(Foreground, deadline)
			}
			for b.Loop() {
				newest := l.Request(Foreground, deadline)
				holder.Release()
				<-newest.Granted
				holder = newest
			}
		})
	}
}
