package localcache

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

func TestViewsShareNothing(t *testing.T) {
	c, s := open(t, Options{})
	v, w := NewView[string](c, "same"), NewView[string](c, "same")
	if v.Key("k") == w.Key("k") {
		t.Error("two views hash alike")
	}
	if a, b := v.Key("k"), v.Key("k"); a != b {
		t.Error("one view hashes differently")
	}
	mustFill(t, v, v.Key("k"), v.Token(v.Key("k"), s), "value", Never, 0)
	c.Wait()
	if _, r := w.Get(w.Key("k"), Now(), 0); r != Miss {
		t.Errorf("Get by the other view: %v", r)
	}
	if w.Invalidate(w.Key("k"), Local) {
		t.Error("the other view removed it")
	}
	if v.Name() != "same" {
		t.Error(v.Name())
	}
	if n := len(slices.Collect(values(v))); n != 1 {
		t.Errorf("%d entries of the view", n)
	}
	if n := len(slices.Collect(values(w))); n != 0 {
		t.Errorf("%d entries of the other view", n)
	}
}

func values[V any](v *View[V]) func(func(V) bool) {
	return func(yield func(V) bool) {
		for _, value := range v.All() {
			if !yield(*value) {
				return
			}
		}
	}
}

func TestStrings(t *testing.T) {
	for _, test := range []struct {
		value interface{ String() string }
		want  string
	}{
		{Hit, "hit"}, {Miss, "miss"}, {Stale, "stale"},
		{Filled, "filled"}, {FillInvalidated, "invalidated"}, {FillEpoch, "epoch"},
		{FillCapacity, "capacity"}, {FillClosed, "closed"},
		{Tracking, "tracking"}, {Broadcast, "broadcast"}, {Local, "local"},
		{Servable, "servable"}, {Expired, "expired"}, {EpochOver, "epoch over"}, {Invalidated, "invalidated"},
	} {
		if got := test.value.String(); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}

// A closed view releases its memory, and the other views keep working.
func TestViewClose(t *testing.T) {
	c, s := open(t, Options{})
	other := NewView[string](c, "other")
	kept := other.Key("kept")
	mustFill(t, other, kept, other.Token(kept, s), "value", Never, 0)
	before := c.Stats().Bytes
	v := NewView[string](c, "v")
	var keys []Key
	for i := range 100 {
		k := v.Key(fmt.Sprint(i))
		mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
		keys = append(keys, k)
	}
	c.Wait()
	for _, k := range keys {
		get(t, v, k)
	}
	v.Close()
	v.Close()
	for _, k := range keys {
		if _, r := v.Get(k, Now(), 0); r != Miss {
			t.Fatalf("Get: %v", r)
		}
		if r := v.Fill(k, v.Token(k, s), "value", Never, 0); r != FillClosed {
			t.Fatalf("Fill: %v", r)
		}
		if v.Invalidate(k, Local) {
			t.Fatal("Invalidate finds something")
		}
	}
	c.Wait()
	if stats := c.Stats(); stats.Items != 1 || stats.Bytes > before {
		t.Fatalf("%+v; %d bytes before", stats, before)
	}
	get(t, other, kept)
	checkBooks(t, c)
}

// Views are closed while they are used. In every second round, so is the cache.
func TestViewCloseDuringEverything(t *testing.T) {
	for round := range 20 {
		c, s := open(t, Options{MaxBytes: smallestBudget})
		var running sync.WaitGroup
		for range 4 {
			v := NewView[string](c, "v")
			for worker := range 3 {
				running.Go(func() {
					for i := range 500 {
						if worker == 0 && i == 250 {
							v.Close()
						}
						k := v.Key(fmt.Sprint(i % 50))
						v.Fill(k, v.Token(k, s), "value", Never, 0)
						v.Get(k, Now(), 0)
						if i%7 == worker {
							v.Invalidate(k, Local)
						}
						v.Peek(k)
					}
				})
			}
		}
		if round%2 == 1 {
			c.Close()
		}
		running.Wait()
		checkBooks(t, c)
		if items := c.Stats().Items; items != 0 {
			t.Errorf("%d entries have outlived their views", items)
		}
	}
}
