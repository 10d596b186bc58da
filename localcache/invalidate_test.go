package localcache

import "testing"

func TestInvalidate(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	for _, cause := range []Cause{Tracking, Broadcast, Local} {
		k := v.Key(cause.String())
		if v.Invalidate(k, cause) {
			t.Errorf("%v: an absent key was removed", cause)
		}
		if _, ok := v.LastInvalidation(k); ok {
			t.Errorf("%v: an invalidation without effect is remembered", cause)
		}
		mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
		c.Wait()
		before := Now()
		if !v.Invalidate(k, cause) {
			t.Errorf("%v: a resident key was not removed", cause)
		}
		last, ok := v.LastInvalidation(k)
		if !ok || last.Cause != cause || last.At < before || last.At > Now() {
			t.Errorf("%v: last invalidation %+v, %v", cause, last, ok)
		}
	}
	want := InvalidationCounts{Evicted: 1, Absent: 1}
	if got := c.Stats().Invalidations; got != (InvalidationStats{want, want, want}) {
		t.Errorf("%+v", got)
	}
	checkBooks(t, c)
}

// LastInvalidation does not report the invalidation of another key in the same group.
func TestLastInvalidationIsOfThatKey(t *testing.T) {
	c, _ := open(t, Options{})
	v := NewView[string](c, "v")
	a, b := Key{hi: 5, lo: 1}, Key{hi: 5 + recentGroups, lo: 2}
	c.recent.add(a, Local)
	if _, ok := v.LastInvalidation(b); ok {
		t.Error("another key's invalidation")
	}
	c.recent.add(b, Tracking)
	if _, ok := v.LastInvalidation(a); ok {
		t.Error("another key's invalidation")
	}
}
