package localcache

import "testing"

// Carry returns a value only if neither an invalidation nor a new epoch lies between the two tokens.
func TestCarry(t *testing.T) {
	c, err := New(Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	shard := c.NewShard()
	shard.Renew(Now())
	view := NewView[string](c, "carry")
	k := view.Key("k")
	if view.Carry(k, view.Token(k, shard)) != nil {
		t.Error("nothing is there")
	}
	fill := func(value string) {
		t.Helper()
		if result := view.Fill(k, view.Token(k, shard), value, Never, 0); result != Filled {
			t.Fatal(result)
		}
		c.Wait()
	}
	fill("one")
	token := view.Token(k, shard)
	if carried := view.Carry(k, token); carried == nil || *carried != "one" {
		t.Fatalf("%v", carried)
	}
	if view.Carry(view.Key("another"), token) != nil {
		t.Error("another key's value is carried")
	}
	// An invalidation in progress cancels the fill of a carried value.
	b := &breakpoints{set: map[Key]*breakpoint{}}
	c.beforeLock = b.before
	finish := b.run(k, func() { view.Invalidate(k, Tracking) })
	token = view.Token(k, shard)
	if view.Carry(k, token) == nil {
		t.Error("what is there is not carried")
	}
	finish()
	if view.Carry(k, token) != nil || view.Fill(k, token, "one and more", Never, 0) != FillInvalidated {
		t.Error("carried across an invalidation")
	}
	view.Invalidate(k, Tracking)
	fill("two")
	before := view.Token(k, shard)
	shard.Flush()
	if view.Carry(k, view.Token(k, shard)) != nil {
		t.Error("carried into another epoch")
	}
	shard.Suspend()
	if view.Carry(k, view.Token(k, shard)) != nil || view.Carry(k, Token{}) != nil {
		t.Error("carried under a token that can lead to no fill")
	}
	if view.Carry(k, before) != nil && view.Fill(k, before, "late", Never, 0) != FillEpoch {
		t.Error("filled under a token of an epoch that is over")
	}
	c.Close()
	if view.Carry(k, before) != nil {
		t.Error("carried by a closed cache")
	}
}

func TestRefillReplacesAtOnce(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[int](c, "v")
	k := v.Key("k")
	for i := range 100 {
		mustFill(t, v, k, v.Token(k, s), i, Never, 0)
		if i == 0 {
			c.Wait()
		}
		if got, r := v.Get(k, Now(), 0); r != Hit || *got != i {
			t.Fatalf("fill %d: %v", i, r)
		}
	}
	if e := c.Stats().Evictions; e.Replaced != 99 {
		t.Errorf("%+v", e)
	}
	checkBooks(t, c)
}
