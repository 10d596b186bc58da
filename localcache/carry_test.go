package localcache

import "testing"

// A value is carried to a later fill only if no invalidation lies between the two tokens, and not across epochs.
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
	// What is carried while an invalidation is under way is worthless when that is over.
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

func TestDerive(t *testing.T) {
	c, err := New(Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	view := NewView[string](c, "derive")
	seen := make(map[Key]bool)
	for _, name := range []string{"a", "b"} {
		k := view.Key(name)
		seen[k] = true
		for n := range uint64(1000) {
			seen[k.Derive(n+1)] = true
		}
	}
	if len(seen) != 2002 {
		t.Errorf("%d different keys, want 2002", len(seen))
	}
}
