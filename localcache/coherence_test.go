package localcache

import (
	"fmt"
	"testing"
)

// A moment is a stage of a fill. An invalidation or a new epoch may arrive at any of them.
type moment int

const (
	beforeToken moment = iota
	beforeFill         // the value is being fetched
	duringFill         // the token has been checked, the value has not been put in
	visible            // nobody has read it
	read               // it has been read
	moments
)

func (m moment) String() string {
	return [...]string{"before token", "before fill", "during fill", "visible", "read"}[m]
}

// fillWith fills k and lets event happen at the given moment.
func fillWith(
	t *testing.T, v *View[string], s *Shard, b *breakpoints, k Key, value string, at moment, event func(),
) (result FillResult) {
	t.Helper()
	happen := func(m moment) {
		if m == at {
			event()
		}
	}
	happen(beforeToken)
	token := v.Token(k, s)
	happen(beforeFill)
	fill := func() { result = v.Fill(k, token, value, Never, 0) }
	if at == duringFill {
		finish := b.run(k, fill)
		event()
		finish()
	} else {
		fill()
	}
	happen(visible)
	if at == read {
		if _, r := v.Get(k, Now(), 0); r != Hit {
			t.Fatalf("Get before the event: %v", r)
		}
		event()
	}
	return result
}

// A read that begins after an invalidation never sees a value that was fetched before it. The test forces the race at
// each moment of a fill, with and without an older entry.
func TestFillAgainstInvalidation(t *testing.T) {
	for _, over := range []string{"", "an older entry"} {
		for at := range moments {
			t.Run(at.String()+over, func(t *testing.T) {
				c, s, b := openWithBreakpoints(t)
				v := NewView[string](c, "v")
				k := v.Key("k")
				if over != "" {
					mustFill(t, v, k, v.Token(k, s), "older", Never, 0)
					c.Wait()
				}
				result := fillWith(t, v, s, b, k, "old", at, func() { v.Invalidate(k, Tracking) })
				got, r := v.Get(k, Now(), 0)
				switch at {
				case beforeToken:
					if r != Hit || *got != "old" || result != Filled {
						t.Errorf("fetched after the invalidation, but Fill: %v, Get: %v", result, r)
					}
				default:
					if r != Miss {
						t.Errorf("Get: %v %q", r, *got)
					}
				}
				if (at == beforeFill || at == duringFill) && result != FillInvalidated {
					t.Errorf("Fill: %v", result)
				}
				// Leftovers in ristretto do not block the next fill.
				mustFill(t, v, k, v.Token(k, s), "new", Never, 0)
				c.Wait()
				if got, r := v.Get(k, Now(), 0); r != Hit || *got != "new" {
					t.Errorf("Get after the next fill: %v", r)
				}
				checkBooks(t, c)
			})
		}
	}
}

// The end of an epoch has the effect of an invalidation: after a flush, a disconnect, or the close of the shard.
func TestFillAgainstEpochs(t *testing.T) {
	events := map[string]func(*Shard){
		"flush":   func(s *Shard) { s.Renew(Now()) },
		"suspend": (*Shard).Suspend,
		"outage":  func(s *Shard) { s.Suspend(); s.Renew(Now()) },
		"thaw":    func(s *Shard) { s.Freeze(); s.Renew(Now()) },
		"close":   (*Shard).Close,
	}
	for name, event := range events {
		for at := range moments {
			t.Run(name+" "+at.String(), func(t *testing.T) {
				c, s, b := openWithBreakpoints(t)
				v := NewView[string](c, "v")
				k := v.Key("k")
				result := fillWith(t, v, s, b, k, "old", at, func() { event(s) })
				_, r := v.Get(k, Now(), 0)
				switch {
				case at == beforeToken && s.Live():
					if r != Hit {
						t.Errorf("fetched in the new epoch, but Fill: %v, Get: %v", result, r)
					}
				case r != Miss:
					t.Errorf("Get: %v", r)
				case at <= beforeFill && result != FillEpoch:
					t.Errorf("Fill: %v", result)
				}
				checkBooks(t, c)
			})
		}
	}
}

// Freeze refuses later fills. A fill that has passed its check is served like a resident entry.
func TestFillAgainstFreeze(t *testing.T) {
	for at := range moments {
		t.Run(at.String(), func(t *testing.T) {
			c, s, b := openWithBreakpoints(t)
			v := NewView[string](c, "v")
			k := v.Key("k")
			result := fillWith(t, v, s, b, k, "value", at, s.Freeze)
			_, r := v.Get(k, Now(), 0)
			if at <= beforeFill {
				if result != FillEpoch || r != Miss {
					t.Errorf("Fill: %v, Get: %v", result, r)
				}
			} else if result != Filled || r != Hit {
				t.Errorf("Fill: %v, Get: %v", result, r)
			}
			if _, r := v.Get(k, Now(), Now()); r == Hit {
				t.Error("a frozen shard satisfied a reader who wants the present")
			}
			checkBooks(t, c)
		})
	}
}

// Two fills race. The later one wins, unless its token was invalidated.
func TestTwoFills(t *testing.T) {
	for _, invalidated := range []bool{false, true} {
		for _, oldFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("invalidated %t, old one first %t", invalidated, oldFirst), func(t *testing.T) {
				c, s, b := openWithBreakpoints(t)
				v := NewView[string](c, "v")
				k := v.Key("k")
				finishOld := b.run(k, func() { v.Fill(k, v.Token(k, s), "old", Never, 0) })
				if invalidated {
					v.Invalidate(k, Tracking)
				}
				if oldFirst {
					finishOld()
				}
				mustFill(t, v, k, v.Token(k, s), "new", Never, 0)
				if !oldFirst {
					finishOld()
				}
				want := "new"
				if !invalidated && !oldFirst {
					want = "old" // as good as the other, and later
				}
				if got, r := v.Get(k, Now(), 0); r != Hit || *got != want {
					t.Errorf("Get: %v, want %q", r, want)
				}
				checkBooks(t, c)
			})
		}
	}
}

// A read that began before an invalidation may return the entry. A later read must not.
func TestReadDuringInvalidation(t *testing.T) {
	c, s, b := openWithBreakpoints(t)
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "old", Never, 0)
	finish := b.run(k, func() { v.Invalidate(k, Tracking) })
	if _, r := v.Get(k, Now(), 0); r != Hit {
		t.Errorf("Get during the invalidation: %v", r)
	}
	finish()
	if _, r := v.Get(k, Now(), 0); r != Miss {
		t.Errorf("Get: %v", r)
	}
	checkBooks(t, c)
}

// Two invalidations of one key: the one that returns first has removed the entry, even if the other one began before.
func TestTwoInvalidations(t *testing.T) {
	c, s, b := openWithBreakpoints(t)
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "old", Never, 0)
	var slow bool
	finish := b.run(k, func() { slow = v.Invalidate(k, Tracking) })
	fast := v.Invalidate(k, Local)
	if _, r := v.Get(k, Now(), 0); r != Miss {
		t.Errorf("Get: %v", r)
	}
	finish()
	if !fast || slow {
		t.Errorf("the first that returned removed it: %t, the other: %t", fast, slow)
	}
	checkBooks(t, c)
}

// A read loads the watermark before the lookup. A later watermark could cover an invalidation that the lookup missed,
// and the reader would serve an overwritten value as fresh.
func TestAsOfIsTakenBeforeTheLookUp(t *testing.T) {
	c, _ := open(t, Options{})
	s := c.NewShard()
	s.Renew(10)
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	c.Wait()
	table := c.shards.Load() // as Get does first
	s.Confirm(30)
	_, r := c.read(table, v.id, k, Now(), 20)
	if r != Stale {
		t.Errorf("Get: %v", r)
	}
	if _, r = v.Get(k, Now(), 20); r != Hit {
		t.Errorf("the next Get: %v", r)
	}
}

// A read takes the epoch and the watermark from one table. A new connection's watermark must not cover an old entry,
// whose invalidation may have been lost.
func TestRenewDuringRead(t *testing.T) {
	c, _ := open(t, Options{})
	s := c.NewShard()
	s.Renew(10)
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	c.Wait()
	s.Freeze()
	table := c.shards.Load()
	s.Renew(30)
	if _, r := c.read(table, v.id, k, Now(), 20); r == Hit {
		t.Error("served an entry of the old epoch by the as-of instant of the new one")
	}
}

// Keys of which one half is the same are different keys.
func TestHalfCollision(t *testing.T) {
	for name, keys := range map[string][2]Key{
		"lo": {{hi: 1, lo: 7}, {hi: 2, lo: 7}},
		"hi": {{hi: 1, lo: 7}, {hi: 1, lo: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			c, s := open(t, Options{})
			v := NewView[string](c, "v")
			a, b := keys[0], keys[1]
			mustFill(t, v, a, v.Token(a, s), "a", Never, 0)
			if got, r := v.Get(b, Now(), 0); r != Miss {
				t.Fatalf("Get of another key: %v %q", r, *got)
			}
			if _, ok := v.Peek(b); ok {
				t.Error("Peek of another key found something")
			}
			if v.Invalidate(b, Tracking) {
				t.Error("invalidating another key removed something")
			}
			mustFill(t, v, b, v.Token(b, s), "b", Never, 0)
			for want, k := range map[string]Key{"a": a, "b": b} {
				if got, r := v.Get(k, Now(), 0); r != Hit || *got != want {
					t.Errorf("Get of %s: %v", want, r)
				}
			}
			v.Invalidate(a, Tracking)
			if _, r := v.Get(a, Now(), 0); r != Miss {
				t.Errorf("Get after the invalidation: %v", r)
			}
			if _, r := v.Get(b, Now(), 0); r != Hit {
				t.Errorf("Get of the other key after it: %v", r)
			}
			checkBooks(t, c)
		})
	}
}

// A collision of the address between views of different types must not confuse the types.
func TestAddressCollisionBetweenTypes(t *testing.T) {
	c, s := open(t, Options{})
	v, w := NewView[string](c, "v"), NewView[int](c, "w")
	k := Key{hi: 1, lo: 7}
	mustFill(t, v, k, v.Token(k, s), "a", Never, 0)
	c.Wait()
	if _, r := w.Get(k, Now(), 0); r != Miss {
		t.Errorf("Get: %v", r)
	}
	for range w.All() {
		t.Error("iteration over the other view yields the entry")
	}
}

// Readers get a fill's value as soon as the fill has returned.
func TestNoWayBackToAnEarlierFill(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	for _, want := range []string{"first", "second", "third"} {
		mustFill(t, v, k, v.Token(k, s), want, Never, 0)
		if got, r := v.Get(k, Now(), 0); r != Hit || *got != want {
			t.Errorf("Get after the fill of %q: %v", want, r)
		}
	}
	checkBooks(t, c)
}

// An unread entry stays while other keys of its stripe are invalidated.
func TestInvalidationsOfOtherKeysTakeNothing(t *testing.T) {
	c, s := open(t, Options{MaxBytes: smallestBudget}) // with few stripes
	v := NewView[string](c, "v")
	keys := make([]Key, 300)
	for i := range keys {
		keys[i] = v.Key(fmt.Sprint(i))
		mustFill(t, v, keys[i], v.Token(keys[i], s), "value", Never, 0)
	}
	for i := range 20 * c.budget.stripes {
		v.Invalidate(v.Key(fmt.Sprint("other", i)), Tracking)
	}
	for i, k := range keys {
		if _, r := v.Get(k, Now(), 0); r != Hit {
			t.Fatalf("key %d, which nobody wrote: %v", i, r)
		}
	}
}
