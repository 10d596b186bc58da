package localcache

import (
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

func TestShard(t *testing.T) {
	c, _ := open(t, Options{})
	s := c.NewShard()
	check := func(step string, epoch uint64, asOf Instant, live bool) {
		t.Helper()
		if s.Epoch() != epoch || s.AsOf() != asOf || s.Live() != live {
			t.Errorf("%s: epoch %d, as of %d, live %v", step, s.Epoch(), s.AsOf(), s.Live())
		}
	}
	check("new", 0, 0, false)
	s.Confirm(5)
	check("confirmed without an epoch", 0, 0, false)
	s.Freeze()
	check("frozen without an epoch", 0, 0, false)
	first := s.Renew(10)
	check("renewed", first, 10, true)
	s.Confirm(20)
	check("confirmed", first, 20, true)
	s.Confirm(15)
	check("confirmed an earlier instant", first, 20, true)
	s.Freeze()
	check("frozen", first, 20, false)
	s.Confirm(30)
	check("confirmed while frozen", first, 20, false)
	second := s.Renew(15)
	check("renewed with an earlier instant", second, 20, true)
	if second <= first {
		t.Errorf("epoch %d after %d", second, first)
	}
	s.Suspend()
	check("suspended", 0, 20, false)
	s.Close()
	s.Close()
	check("closed", 0, 0, false)
	if epoch := s.Renew(40); epoch != 0 {
		t.Errorf("a closed shard was renewed: %d", epoch)
	}
	check("renewed after Close", 0, 0, false)
}

// A new shard reuses the row of a closed shard, but inherits none of its state.
func TestShardPlaceIsReused(t *testing.T) {
	c, _ := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	old := c.NewShard()
	old.Renew(1)
	token := v.Token(k, old)
	mustFill(t, v, k, token, "value", Never, 0)
	c.Wait()
	old.Close()
	s := c.NewShard()
	s.Renew(1)
	if s.index != old.index {
		t.Errorf("place %d, not %d", s.index, old.index)
	}
	if _, r := v.Get(k, Now(), 0); r != Miss {
		t.Errorf("Get: %v", r)
	}
	if r := v.Fill(k, token, "value", Never, 0); r != FillEpoch {
		t.Errorf("Fill: %v", r)
	}
	old.Suspend()
	old.Freeze()
	if !s.Live() {
		t.Error("the closed shard rules its successor")
	}
}

func TestShardsAreIndependent(t *testing.T) {
	c, a := open(t, Options{})
	b := c.NewShard()
	b.Renew(Now())
	v := NewView[string](c, "v")
	ka, kb := v.Key("a"), v.Key("b")
	mustFill(t, v, ka, v.Token(ka, a), "a", Never, 0)
	mustFill(t, v, kb, v.Token(kb, b), "b", Never, 0)
	c.Wait()
	a.Renew(Now())
	if _, r := v.Get(ka, Now(), 0); r != Miss {
		t.Errorf("the flushed shard: %v", r)
	}
	if _, r := v.Get(kb, Now(), 0); r != Hit {
		t.Errorf("the other shard: %v", r)
	}
}

// Concurrent calls never share an epoch, and the last call decides the state.
func TestShardConcurrently(t *testing.T) {
	c, s := open(t, Options{})
	var mu sync.Mutex
	seen := map[uint64]bool{}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			var last uint64
			for i := range 500 {
				switch i % 4 {
				case 0:
					epoch := s.Renew(Now())
					if epoch <= last {
						t.Errorf("epoch %d after %d", epoch, last)
					}
					last = epoch
					mu.Lock()
					if seen[epoch] {
						t.Errorf("epoch %d twice", epoch)
					}
					seen[epoch] = true
					mu.Unlock()
				case 1:
					s.Confirm(Now())
				case 2:
					s.Freeze()
				case 3:
					s.Suspend()
				}
				other := c.NewShard()
				other.Renew(Now())
				other.Close()
			}
		})
	}
	wg.Wait()
	if n := len(*c.shards.Load()); n > 6 {
		t.Errorf("%d rows for at most 5 shards at a time", n)
	}
	epoch := s.Renew(Now())
	if !s.Live() || s.Epoch() != epoch {
		t.Error("not live after the last Renew")
	}
}

// A read never gets a value that was overwritten before its notBefore, while the shard freezes and recovers.
func TestStalenessUnderOutages(t *testing.T) {
	c, _ := open(t, Options{})
	s := c.NewShard()
	s.Renew(0)
	v := NewView[Instant](c, "v")
	k := v.Key("k")

	// The source's version is the clock, too: version n is overwritten at instant n+1.
	const bound, versions = 5, 3000
	var source, hits atomic.Int64
	read := func() {
		now := Instant(source.Load())
		switch version, r := v.Get(k, now, now-bound); r {
		case Hit:
			hits.Add(1)
			if *version+1 < now-bound {
				t.Errorf("version %d is served at %d", *version, now)
			}
		case Miss:
			token := v.Token(k, s)
			v.Fill(k, token, Instant(source.Load()), Never, 0)
		case Stale:
		}
	}
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for source.Load() < versions {
				read()
				runtime.Gosched()
			}
		})
	}
	for now := Instant(1); now <= versions; now++ {
		source.Store(int64(now))
		switch phase := now % 100; {
		case phase < 50:
			v.Invalidate(k, Tracking)
			s.Confirm(now)
		case phase == 50: // the link is in doubt: writes are no longer announced, nor confirmed
			s.Freeze()
		case phase == 99:
			s.Renew(now)
		}
		read()
		read()
		runtime.Gosched()
	}
	readers.Wait()
	if hits.Load() < versions/2 {
		t.Errorf("only %d hits: this run shows nothing", hits.Load())
	}
	checkBooks(t, c)
}

// A token from one outage is not current in the next, because an epoch lay between the two.
func TestTokenOfAnEarlierTimeWithoutAnEpoch(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	s.Suspend()
	token := v.Token(k, s)
	if !token.Current() || token.Live() {
		t.Errorf("during the first: current %v, live %v", token.Current(), token.Live())
	}
	s.Renew(Now())
	s.Suspend()
	if token.Current() {
		t.Error("current again in the second")
	}
}

// A reader must not join a fetch from before a flush, whether or not the link is down.
func TestFlushEndsTokensWithoutAnEpoch(t *testing.T) {
	stops := map[string]func(*Shard){"suspended": (*Shard).Suspend, "frozen": (*Shard).Freeze, "held": (*Shard).Hold}
	for name, stop := range stops {
		c, s := open(t, Options{})
		stop(s)
		v := NewView[string](c, "v")
		token := v.Token(v.Key("k"), s)
		if c.Flush(); token.Current() {
			t.Errorf("a token of a %s shard is current after a flush", name)
		}
	}
}

func TestShardThatNobodyConfirms(t *testing.T) {
	c, s := open(t, Options{})
	view := NewView[string](c, "test")
	epoch := s.RenewUnconfirmed()
	if !s.Live() || s.Epoch() != epoch {
		t.Fatalf("epoch %d, want %d", s.Epoch(), epoch)
	}
	k := view.Key("k")
	view.Fill(k, view.Token(k, s), "v", Never, 1)
	c.Wait()
	if value, result := view.Get(k, Now(), math.MinInt64); result != Hit || *value != "v" {
		t.Errorf("without a bound: %v", result)
	}
	if _, result := view.Get(k, Now(), math.MinInt64+1); result != Stale {
		t.Errorf("with the weakest bound: %v", result)
	}
	s.Confirm(Now())
	if _, result := view.Get(k, Now(), s.AsOf()); result != Hit {
		t.Errorf("after a confirmation: %v", result)
	}
}
