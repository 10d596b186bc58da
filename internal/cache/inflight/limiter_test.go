package inflight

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
