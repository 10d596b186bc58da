package loadcall

import "testing"

func granted(t *Ticket) bool {
	select {
	case <-t.Granted:
		return true
	default:
		return false
	}
}

func TestLimiterGrantsByPriorityThenInOrder(t *testing.T) {
	l := Limiter{Max: 1}
	holder := l.Request(Background)
	background, first, second, nested := l.Request(Background), l.Request(Foreground), l.Request(Foreground), l.Request(Nested)
	for i, next := range []*Ticket{nested, first, second, background} {
		if granted(next) || l.Queued() != 4-i {
			t.Fatalf("ticket %d before its turn: granted %v, %d queued", i, granted(next), l.Queued())
		}
		holder.Release()
		holder.Release() // frees no second slot
		if holder = next; !granted(next) {
			t.Fatalf("ticket %d did not get the free slot", i)
		}
	}
}

func TestLeavingTheQueueFreesNoSlot(t *testing.T) {
	l := Limiter{Max: 1}
	holder, leaver, next := l.Request(Foreground), l.Request(Foreground), l.Request(Foreground)
	if leaver.Release(); granted(next) {
		t.Fatal("two calls hold the only slot")
	}
	if holder.Release(); !granted(next) || granted(leaver) {
		t.Fatal("the slot did not go to the ticket that still waits")
	}
}

func TestBlockedLoaderLendsItsSlotToNestedLoadsOnly(t *testing.T) {
	l := Limiter{Max: 1}
	l.Request(Foreground)
	user := l.Request(Foreground)
	l.block(1)
	first, second := l.Request(Nested), l.Request(Nested)
	if granted(user) || !granted(first) || granted(second) {
		t.Fatalf("granted: user %v, nested %v and %v; want only the first nested load", granted(user), granted(first), granted(second))
	}
}

// takeAll requests slots until a ticket must wait.
func takeAll(l *Limiter, priority Priority) (holders []*Ticket, waiting *Ticket) {
	for waiting = l.Request(priority); granted(waiting); waiting = l.Request(priority) {
		holders = append(holders, waiting)
	}
	return holders, waiting
}

func TestBackgroundLoadsLeaveAQuarterOfTheSlots(t *testing.T) {
	for slots, want := range map[int]int{1: 1, 2: 2, 3: 3, 4: 3, 7: 6, 8: 6, 20: 15} {
		l := Limiter{Max: slots}
		refreshes, next := takeAll(&l, Background)
		reads, waitingRead := takeAll(&l, Foreground)
		if len(refreshes) != want || len(reads) != slots-want {
			t.Errorf("of %d slots, refreshes got %d and reads %d; want %d refreshes", slots, len(refreshes), len(reads), want)
		}
		waitingRead.Release()
		refreshes[0].Release()
		if !granted(next) {
			t.Errorf("with %d slots, the end of a refresh starts no other", slots)
		}
	}
}

func TestBackgroundLoadTakesTheLastSlotBesideReaders(t *testing.T) {
	l := Limiter{Max: 8}
	for range 7 {
		l.Request(Foreground)
	}
	if refreshes, _ := takeAll(&l, Background); len(refreshes) != 1 {
		t.Errorf("refreshes got %d slots, want 1", len(refreshes))
	}
}
