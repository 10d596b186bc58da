package inflight

import "testing"

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestWaitersAreWokenByTheNextInvalidationOfTheirKey(t *testing.T) {
	a, b := twoKeys(t)
	var w Waiters
	_, leave := w.Add(a)
	first, releaseFirst := w.Add(a)
	other, releaseOther := w.Add(b)
	leave()
	w.Wake(a)
	if !closed(first) || closed(other) {
		t.Fatal("Wake must wake the remaining waiters of its key and no others")
	}
	second, releaseSecond := w.Add(a)
	releaseFirst() // must not remove the later waiter
	if closed(second) {
		t.Fatal("an earlier Wake woke a later waiter")
	}
	w.WakeAll()
	if !closed(second) || !closed(other) {
		t.Fatal("WakeAll missed a waiter")
	}
	releaseSecond()
	releaseOther()
	_, release := w.Add(a)
	release()
	if len(w.byKey) != 0 || w.count.Load() != 0 {
		t.Errorf("%d keys and %d waiters remain", len(w.byKey), w.count.Load())
	}
}
