package localcache

import (
	"fmt"
	"sync"
	"testing"
)

// A view that is closed gives back what it held, while the others go on.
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

// Views are closed while they are used, and then the cache.
func TestViewCloseDuringEverything(t *testing.T) {
	for range 10 {
		c, s := open(t, Options{MaxBytes: smallestBudget})
		var running sync.WaitGroup
		for range 4 {
			v := NewView[string](c, "v")
			for worker := range 3 {
				running.Go(func() {
					for i := range 500 {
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
			running.Go(v.Close)
		}
		c.Close()
		running.Wait()
	}
}

func TestReserve(t *testing.T) {
	c, _ := open(t, Options{})
	capacityOf := func() int64 {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.capacity()
	}
	before, capacity := c.Stats().Bytes, capacityOf()
	c.Reserve(1000)
	if got := c.Stats().Bytes; got != before+1000 || capacityOf() != capacity-1000 {
		t.Errorf("%d bytes after %d, and %d for entries after %d", got, before, capacityOf(), capacity)
	}
	c.Reserve(largestBudget)
	if capacityOf() != c.budget.capacity/8 {
		t.Errorf("%d bytes are left for entries", capacityOf())
	}
	c.Reserve(-largestBudget - 1000)
	if got := c.Stats().Bytes; got != before {
		t.Errorf("%d bytes, %d before", got, before)
	}
}
