package localcache

import (
	"math"
	"slices"
	"testing"
	"time"
)

// lost returns a view that had "value" under k when its shard lost the tracking connection.
func lost(t *testing.T) (c *Cache, v *View[string], s *Shard, k Key) {
	t.Helper()
	c, s = open(t, Options{})
	v = NewView[string](c, "v")
	k = v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	s.Hold()
	return c, v, s, k
}

func mustMiss(t *testing.T, v *View[string], k Key) {
	t.Helper()
	if _, r := v.Get(k, Now(), math.MinInt64); r != Miss {
		t.Errorf("Get: %v", r)
	}
}

// A held shard neither serves nor fills. After Resume, its entries are served again.
func TestResume(t *testing.T) {
	for name, pause := range map[string]func(*Shard){"Hold": (*Shard).Hold, "Freeze": (*Shard).Freeze} {
		t.Run(name, func(t *testing.T) {
			c, s := open(t, Options{})
			v := NewView[string](c, "v")
			k, other := v.Key("k"), v.Key("other")
			mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
			epoch, beginnings, underWay := s.Epoch(), s.Beginnings(), v.Token(other, s)
			if s.Resume(Now()) {
				t.Error("a shard with a link resumes")
			}
			pause(s)
			if s.Live() {
				t.Error("it is live without a link")
			}
			if name == "Hold" {
				mustMiss(t, v, k)
			}
			sweep(c)
			unlinked := v.Token(v.Key("a third"), s) // one for other would end underWay
			asOf := Now()
			if !s.Resume(asOf) || s.Epoch() != epoch || s.AsOf() != asOf || s.Keeps() {
				t.Errorf("epoch %d after %d, as of %d, want %d; keeps: %v", s.Epoch(), epoch, s.AsOf(), asOf, s.Keeps())
			}
			if s.Beginnings() <= beginnings {
				t.Error("the epoch that is resumed does not count")
			}
			get(t, v, k)
			if underWay.Current() {
				t.Error("a fetch from before the loss may be joined")
			}
			mustFill(t, v, other, underWay, "value", Never, 0)
			s.Hold()
			if unlinked.Current() {
				t.Error("a token from one time without a link is good in another")
			}
			checkBooks(t, c)
		})
	}
}

func kept(s *Shard) int {
	entries, _ := s.Kept(0)
	return entries
}

// Restart serves no earlier entry. Each one stays until it is fetched again or forgotten.
func TestRestart(t *testing.T) {
	c, v, s, k := lost(t)
	epoch := s.Restart(Now())
	sweep(c)
	mustMiss(t, v, k)
	if info, _ := v.Peek(k); info.State != EpochOver || kept(s) != 1 || !s.Keeps() {
		t.Errorf("%v, %d kept", info.State, kept(s))
	}
	token, ok := v.Reread(k, s)
	if !ok {
		t.Fatal("there is nothing to read again")
	}
	mustFill(t, v, k, token, "value", Never, 0)
	get(t, v, k)
	if _, ok := v.Reread(k, s); ok || kept(s) != 0 {
		t.Errorf("it is to be read once more; %d kept", kept(s))
	}
	s.Forget(epoch + 1)
	if !s.Keeps() {
		t.Error("a later epoch's end forgets")
	}
	s.Forget(epoch)
	if s.Keeps() {
		t.Error("nothing is forgotten")
	}
	get(t, v, k)
	checkBooks(t, c)
}

// GetKept serves kept entries to readers that accept the watermark from before the disconnect.
func TestGetKept(t *testing.T) {
	c, v, s, k := lost(t)
	before := s.AsOf()
	mustNotGet := func(when string, notBefore Instant) {
		t.Helper()
		if value, _ := v.GetKept(k, s, Now(), notBefore); value != nil {
			t.Errorf("%s: %q", when, *value)
		}
	}
	s.Restart(Now())
	if value, asOf := v.GetKept(k, s, Now(), before); value == nil || *value != "value" || asOf != before {
		t.Errorf("%v, as of %d, want %d", value, asOf, before)
	}
	mustNotGet("asked for more than was known at the loss", before+1)

	s.Hold()
	s.Restart(Now())
	if _, asOf := v.GetKept(k, s, Now(), before); asOf != before {
		t.Errorf("after a second loss: as of %d, want %d", asOf, before)
	}
	v.Invalidate(k, Tracking)
	mustNotGet("invalidated", before)
	mustFill(t, v, k, v.Token(k, s), "newer", Never, 0)
	mustNotGet("read again", before)
	checkBooks(t, c)
}

// After Doubt, the entries are fetched again, but never served.
func TestDoubt(t *testing.T) {
	_, v, s, k := lost(t)
	s.Restart(Now())
	s.Doubt()
	if s.Resume(Now()) {
		t.Error("it resumes")
	}
	s.Restart(Now())
	if value, _ := v.GetKept(k, s, Now(), Now().Add(-24*time.Hour)); value != nil {
		t.Errorf("%q is served", *value)
	}
	if _, ok := v.Reread(k, s); !ok {
		t.Error("there is nothing to read again")
	}
}

func TestForget(t *testing.T) {
	c, v, s, k := lost(t)
	s.Forget(s.Restart(Now()))
	sweep(c)
	if _, ok := v.Reread(k, s); ok || c.Stats().Items != 0 {
		t.Errorf("%d items are left", c.Stats().Items)
	}
	checkBooks(t, c)
}

// Renew, Flush and Suspend discard the kept entries.
func TestLossEnds(t *testing.T) {
	for name, end := range map[string]func(*Shard){
		"flush":            (*Shard).Flush,
		"flush of all":     func(s *Shard) { s.cache.Flush() },
		"suspend":          (*Shard).Suspend,
		"nothing confirms": func(s *Shard) { s.RenewUnconfirmed() },
		"renew":            func(s *Shard) { s.Renew(Now()) },
		"close":            (*Shard).Close,
	} {
		t.Run(name, func(t *testing.T) {
			c, v, s, k := lost(t)
			end(s)
			if s.Resume(Now()) {
				t.Error("it resumes")
			}
			mustMiss(t, v, k)
			sweep(c)
			checkBooks(t, c)

			c, v, s, k = lost(t)
			s.Restart(Now())
			end(s)
			if _, ok := v.Reread(k, s); ok {
				t.Error("it is to be read again")
			}
			mustMiss(t, v, k)
			sweep(c)
			checkBooks(t, c)
		})
	}
}

// After a second disconnect, the entries that were not fetched again are still kept. Only the last epoch can resume.
func TestLostTwice(t *testing.T) {
	_, v, s, k := lost(t)
	s.Restart(Now())
	second := v.Key("second")
	mustFill(t, v, second, v.Token(second, s), "value", Never, 0)
	s.Hold()
	if !s.Resume(Now()) {
		t.Fatal("the second epoch does not resume")
	}
	get(t, v, second)
	mustMiss(t, v, k)
	if _, ok := v.Reread(k, s); !ok || kept(s) != 1 {
		t.Errorf("%d kept", kept(s))
	}
	s.Hold()
	s.Restart(Now())
	if kept(s) != 2 {
		t.Errorf("%d kept of 2", kept(s))
	}
}

// A change of the key between Reread and Fill invalidates the token.
func TestRereadAgainst(t *testing.T) {
	for name, event := range map[string]func(v *View[string], s *Shard, k Key){
		"push":   func(v *View[string], _ *Shard, k Key) { v.Invalidate(k, Tracking) },
		"reader": func(v *View[string], s *Shard, k Key) { v.Token(k, s) },
		"flush":  func(_ *View[string], s *Shard, _ Key) { s.Flush() },
		"loss":   func(_ *View[string], s *Shard, _ Key) { s.Hold() },
	} {
		t.Run(name, func(t *testing.T) {
			c, v, s, k := lost(t)
			s.Restart(Now())
			token, _ := v.Reread(k, s)
			event(v, s, k)
			if r := v.Fill(k, token, "value", Never, 0); r == Filled {
				t.Error("it was stored")
			}
			mustMiss(t, v, k)
			sweep(c)
			checkBooks(t, c)
		})
	}
}

// A reader may have fetched a newer value just before the reconnect, and its invalidation may still be on its way.
// Later readers must not get the older, kept value.
func TestKeptIsOvertaken(t *testing.T) {
	for name, read := range map[string]func(v *View[string], s *Shard, k Key){
		"without a link": func(v *View[string], s *Shard, k Key) {
			s.Hold()
			v.Token(k, s)
		},
		"before the loss": func(v *View[string], s *Shard, k Key) {
			token := v.Token(k, s)
			s.Hold()
			if r := v.Fill(k, token, "newer", Never, 0); r != FillEpoch {
				t.Errorf("Fill: %v", r)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, s := open(t, Options{})
			v := NewView[string](c, "v")
			k := v.Key("k")
			mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
			read(v, s, k)
			if !s.Resume(Now()) {
				t.Error("it does not resume")
			}
			mustMiss(t, v, k)
			checkBooks(t, c)
		})
	}
}

// Kept lists frequently read keys first.
func TestKeptIsInTheOrderOfReads(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	once, often := v.Key("once"), v.Key("often")
	for _, k := range []Key{once, often} {
		mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	}
	get(t, v, once)
	for range 3 {
		get(t, v, often)
		sweep(c)
	}
	s.Hold()
	s.Restart(Now())
	for most, want := range [][]Key{{}, {often}, {often, once}, {often, once}} {
		if entries, wanted := s.Kept(most); entries != 2 || !slices.Equal(wanted, want) {
			t.Errorf("%d of %d: %v", len(wanted), entries, wanted)
		}
	}
}
