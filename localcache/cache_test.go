package localcache

import (
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func TestOptions(t *testing.T) {
	for _, maxBytes := range []int64{-1, math.MinInt64, 1, smallestBudget - 1, largestBudget + 1, math.MaxInt64} {
		c, err := New(Options{MaxBytes: maxBytes})
		if err == nil {
			c.Close()
			t.Errorf("MaxBytes %d is accepted", maxBytes)
			continue
		}
		for _, part := range []string{"localcache: Options.MaxBytes", "must be"} {
			if !strings.Contains(err.Error(), part) {
				t.Errorf("%v does not say %q", err, part)
			}
		}
	}
	for _, maxBytes := range []int64{0, smallestBudget, 10_000_001} {
		c, _ := open(t, Options{MaxBytes: maxBytes})
		want := maxBytes
		if want == 0 {
			want = defaultMaxBytes
		}
		if got := c.Stats().MaxBytes; got != want {
			t.Errorf("MaxBytes %d, want %d", got, want)
		}
	}
}

func TestClosed(t *testing.T) {
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	c.Wait()
	token := v.Token(k, s)
	c.Close()
	c.Close()

	if _, r := v.Get(k, Now(), 0); r != Miss {
		t.Errorf("Get: %v", r)
	}
	if r := v.Fill(k, token, "value", Never, 0); r != FillClosed {
		t.Errorf("Fill: %v", r)
	}
	if v.Invalidate(k, Local) {
		t.Error("Invalidate removed something")
	}
	if _, ok := v.Peek(k); ok {
		t.Error("Peek found something")
	}
	for range v.All() {
		t.Error("All yields something")
	}
	if epoch := s.Renew(Now()); epoch != 0 || s.Live() {
		t.Errorf("Renew: %d", epoch)
	}
	s.Confirm(Now())
	s.Freeze()
	s.Suspend()
	s.Close()
	if late := c.NewShard(); late.Renew(Now()) != 0 || late.Live() {
		t.Error("a shard made after Close is live")
	}
	if token.Current() {
		t.Error("a token is current")
	}
	late := NewView[string](c, "late")
	if _, r := late.Get(late.Key("k"), Now(), 0); r != Miss {
		t.Errorf("Get by a view made after Close: %v", r)
	}
	c.Wait()
	stats := c.Stats()
	if stats.Items != 0 || stats.Evictions.Flushed != 1 || stats.Evictions.Capacity != 0 || stats.Fills.Closed != 1 {
		t.Errorf("%+v", stats)
	}
}

// TestCloseDuringEverything closes caches in the middle of every other operation, many times.
func TestCloseDuringEverything(t *testing.T) {
	rounds := 50
	if raceDetector || testing.Short() {
		rounds = 10
	}
	for range rounds {
		c, s := open(t, Options{MaxBytes: smallestBudget})
		v := NewView[[]byte](c, "v")
		var wg sync.WaitGroup
		var busy atomic.Int64
		for _, f := range []func(Key){
			func(k Key) { v.Get(k, Now(), 0) },
			func(k Key) { v.Fill(k, v.Token(k, s), make([]byte, 500), Never, 500) },
			func(k Key) { v.Fill(k, v.Token(k, s), make([]byte, 1000), Now(), 1000) },
			func(k Key) { v.Invalidate(k, Local) },
			func(k Key) { v.Peek(k) },
			func(Key) {
				for range v.All() {
					break
				}
			},
			func(Key) { c.Wait() },
			func(Key) { c.Reserve(smallestBudget); c.Reserve(-smallestBudget) },
			func(Key) { c.Stats(); v.Lookups() },
			func(Key) { s.Renew(Now()); s.Confirm(Now()); s.Freeze() },
			func(Key) { c.sweepRequests.Give() },
			func(k Key) {
				if k.lo%1000 == 0 {
					NewView[int](c, "w").Get(k, 0, 0)
				}
			},
		} {
			wg.Go(func() {
				for i := uint64(0); ; i++ {
					f(Key{hi: i % 5000 << 48, lo: i % 5000})
					busy.Add(1)
					runtime.Gosched()
					if c.closed() && i%100 == 0 {
						return
					}
				}
			})
		}
		for busy.Load() < 2000 {
			runtime.Gosched()
		}
		for range 3 {
			wg.Go(c.Close)
		}
		wg.Wait()
		if stats := c.Stats(); stats.Items != 0 || stats.Bytes != bytesOf(c) {
			t.Fatalf("%d items, %d bytes after Close", stats.Items, stats.Bytes-bytesOf(c))
		}
	}
}

// Operations that are under way when the cache is closed end normally, and leave nothing in it.
func TestCloseDuringFillAndInvalidation(t *testing.T) {
	c, s, b := openWithBreakpoints(t)
	v := NewView[string](c, "v")
	filled, invalidated := v.Key("filled"), v.Key("invalidated")
	mustFill(t, v, invalidated, v.Token(invalidated, s), "value", Never, 0)
	var result FillResult
	var removed bool
	finishFill := b.run(filled, func() { result = v.Fill(filled, v.Token(filled, s), "value", Never, 0) })
	finishInvalidation := b.run(invalidated, func() { removed = v.Invalidate(invalidated, Local) })
	c.Close()
	finishFill()
	finishInvalidation()
	if result != FillClosed || removed {
		t.Errorf("Fill: %v, Invalidate: %t", result, removed)
	}
	checkBooks(t, c)
}

// bytesOf is what the cache takes without entries.
func bytesOf(c *Cache) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fixed()
}
