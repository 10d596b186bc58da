package localcache

import (
	"strings"
	"testing"
	"time"
)

func TestGet(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	deadline := Now().Add(time.Hour)
	if _, r := v.Get(k, Now(), 0); r != Miss {
		t.Fatalf("Get of an empty cache: %v", r)
	}
	mustFill(t, v, k, v.Token(k, s), "value", deadline, 5)
	c.Wait()
	asOf := s.AsOf()
	for _, test := range []struct {
		name           string
		now, notBefore Instant
		want           Result
	}{
		{"fresh enough", deadline - 1, asOf, Hit},
		{"not fresh enough", deadline - 1, asOf + 1, Stale},
		{"any age will do", deadline - 1, asOf.Add(-time.Hour), Hit},
		{"at the deadline", deadline, asOf, Miss},
		{"after it", Never, asOf, Miss},
		{"expired and not fresh enough", deadline, asOf + 1, Miss},
	} {
		got, r := v.Get(k, test.now, test.notBefore)
		if r != test.want || (r == Miss) != (got == nil) || got != nil && *got != "value" {
			t.Errorf("%s: %v %v", test.name, r, got)
		}
	}
	s.Confirm(asOf + 1)
	if _, r := v.Get(k, deadline-1, asOf+1); r != Hit {
		t.Errorf("after the confirmation: %v", r)
	}
	if got, want := v.Lookups(), (Lookups{Hits: 3, Misses: 4, Stale: 1}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// The pointer is to the entry's own value, and outlives the entry.
func TestGetPointsIntoTheEntry(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[[4]int](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), [4]int{1, 2, 3, 4}, Never, 0)
	c.Wait()
	p, _ := v.Get(k, Now(), 0)
	q, _ := v.Get(k, Now(), 0)
	peeked, info, ok := v.PeekValue(k)
	if p != q || p != peeked || !ok || info.State != Servable {
		t.Errorf("three reads: %p, %p, %p (%+v, %v)", p, q, peeked, info, ok)
	}
	v.Invalidate(k, Local)
	c.Wait()
	if peeked, _, ok := v.PeekValue(k); ok || peeked != nil {
		t.Error("PeekValue finds what has been invalidated")
	}
	if *p != [4]int{1, 2, 3, 4} {
		t.Errorf("%v", *p)
	}
}

func TestGetDoesNotAllocate(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	name := strings.Repeat("k", 32)
	k := v.Key(name)
	mustFill(t, v, k, v.Token(k, s), "value", Never, 5)
	c.Wait()
	if n := testing.AllocsPerRun(6400, func() { v.Get(v.Key(name), Now(), 0) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
