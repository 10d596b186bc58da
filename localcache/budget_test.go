package localcache

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"
)

// liveHeap collects twice because a sync.Pool keeps its content through one collection.
func liveHeap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func randomKey() Key { return Key{hi: rand.Uint64(), lo: rand.Uint64()} }

// write fills three budgets' worth of new keys with values of one size. It keeps pace with ristretto.
func write(v *View[[]byte], s *Shard, size int) {
	each := v.cost(int64(size)) + storeEntryBytes
	for i := range 3 * v.cache.maxBytes / each {
		k := randomKey()
		if r := v.Fill(k, v.Token(k, s), make([]byte, size), Never, int64(size)); r != Filled {
			panic(r)
		}
		if i%(1+v.cache.maxBytes/256/each) == 0 {
			v.cache.Wait()
		}
	}
	v.cache.Wait()
}

// TestBudget compares the package's size constants with the live heap. ristretto's tables double at different numbers
// of entries, so the test tries several budgets.
func TestBudget(t *testing.T) {
	budgets := []int64{1 << 20, 2 << 20, 3 << 20, 8 << 20}
	if raceDetector || testing.Short() {
		budgets = budgets[:1]
	}
	for _, maxBytes := range budgets {
		for _, size := range []int{32, 200, 1024, 20_000, int(maxBytes / 32)} {
			t.Run(fmt.Sprintf("%dMiB/%dB", maxBytes>>20, size), func(t *testing.T) {
				before := liveHeap()
				c, s := open(t, Options{MaxBytes: maxBytes})
				v := NewView[[]byte](c, "v")
				write(v, s, size)
				live := float64(liveHeap()-before) / float64(maxBytes)
				stats := c.Stats()
				t.Logf("%d items, heap %.2f, booked %.2f of MaxBytes",
					stats.Items, live, float64(stats.Bytes)/float64(maxBytes))
				if live > 1.25 {
					t.Errorf("live heap is %.2f of MaxBytes", live)
				}
				if live < 0.8 {
					t.Errorf("live heap is only %.2f of MaxBytes: entries are charged too much", live)
				}
				if stats.Bytes > maxBytes {
					t.Errorf("%d bytes on the books of %d", stats.Bytes, maxBytes)
				}
				runtime.KeepAlive(v)
			})
		}
	}
}

// A cache that was full of small values keeps the tables for them. Large values must not come on top of that.
func TestBudgetAfterSizesShift(t *testing.T) {
	const maxBytes = 1 << 20
	before := liveHeap()
	c, s := open(t, Options{MaxBytes: maxBytes})
	v := NewView[[]byte](c, "v")
	write(v, s, 32)
	write(v, s, 20_000)
	if live := float64(liveHeap()-before) / maxBytes; live > 1.25 {
		t.Errorf("live heap is %.2f of MaxBytes", live)
	}
	if items := c.Stats().Items; items < 28 {
		t.Errorf("%d items of 20 KB: the tables for small values still take their room", items)
	}
	runtime.KeepAlive(v)
}

// A fill that takes the place of a smaller value makes room for the difference.
func TestBudgetWhenValuesGrow(t *testing.T) {
	const maxBytes = 4 << 20
	c, s := open(t, Options{MaxBytes: maxBytes})
	v := NewView[[]byte](c, "v")
	keys := make([]Key, 1000)
	for i := range keys {
		keys[i] = randomKey()
		mustFill(t, v, keys[i], v.Token(keys[i], s), make([]byte, 10), Never, 10)
	}
	if items := c.Stats().Items; items != 1000 {
		t.Fatalf("%d items", items)
	}
	for _, k := range keys {
		mustFill(t, v, k, v.Token(k, s), make([]byte, 10_000), Never, 10_000)
		if stats := c.Stats(); stats.Bytes > maxBytes {
			t.Fatalf("%d bytes on the books of %d", stats.Bytes, maxBytes)
		}
		c.Wait()
	}
	if items := c.Stats().Items; items < 300 {
		t.Errorf("%d items of 10 KB are left", items)
	}
	checkBooks(t, c)
}

func TestValueLargerThanTheBudget(t *testing.T) {
	c, s := open(t, Options{MaxBytes: 1 << 20})
	v := NewView[string](c, "v")
	k := v.Key("k")
	for _, cost := range []int64{1 << 20, 1 << 40, 1<<63 - 1} {
		if r := v.Fill(k, v.Token(k, s), "", Never, cost); r != FillCapacity {
			t.Errorf("Fill with a cost of %d: %v", cost, r)
		}
	}
	mustFill(t, v, k, v.Token(k, s), "", Never, -1)
	c.Wait()
	if info, ok := v.Peek(k); !ok || info.Cost != v.overhead {
		t.Errorf("a negative cost: %+v, %v", info, ok)
	}
	checkBooks(t, c)
}

func TestFixedTablesFitTheLeastBudget(t *testing.T) {
	for maxBytes := int64(smallestBudget); maxBytes <= largestBudget; maxBytes *= 2 {
		if b := newBudget(maxBytes); b.capacity-storeBytes(minPlanned, 0) < maxBytes/2 {
			t.Errorf("MaxBytes %d leaves %d for entries", maxBytes, b.capacity)
		}
	}
}

// An entry that expires is gone within an interval although nobody asks for it.
func TestExpiredEntriesAreSwept(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c, s := open(t, Options{})
		v := NewView[string](c, "v")
		mortal, immortal := v.Key("mortal"), v.Key("immortal")
		mustFill(t, v, mortal, v.Token(mortal, s), "m", Now().Add(time.Second), 1)
		mustFill(t, v, immortal, v.Token(immortal, s), "i", Never, 1)
		time.Sleep(sweepInterval + time.Second)
		c.Wait()
		if stats := c.Stats(); stats.Items != 1 || stats.Evictions.Expired != 1 {
			t.Errorf("%+v", stats)
		}
		if _, ok := v.Peek(mortal); ok {
			t.Error("the expired entry is still there")
		}
		if _, ok := v.Peek(immortal); !ok {
			t.Error("the other entry is gone")
		}
		checkBooks(t, c)
	})
}

// The entries of an epoch that is over are swept without waiting for the interval, and those of other shards are not.
func TestDeadEpochsAreSwept(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c, dying := open(t, Options{})
		living := c.NewShard()
		living.Renew(Now())
		v := NewView[int](c, "v")
		for i := range 10_000 {
			k, s := randomKey(), dying
			if i%10 == 0 {
				s = living
			}
			mustFill(t, v, k, v.Token(k, s), i, Never, 0)
		}
		c.Wait()
		dying.Renew(Now())
		time.Sleep(time.Millisecond) // the bubble's clock moves when everything has come to rest
		if stats := c.Stats(); stats.Items != 1000 || stats.Evictions.Flushed != 9000 {
			t.Errorf("%+v", stats)
		}
		for info, i := range v.All() {
			if info.State != Servable || *i%10 != 0 {
				t.Errorf("%+v", info)
			}
		}
		checkBooks(t, c)
	})
}

func TestSetMaxBytes(t *testing.T) {
	c, s := open(t, Options{MaxBytes: 2 << 20})
	v := NewView[[]byte](c, "v")
	for _, maxBytes := range []int64{4 << 20, 1 << 20} {
		if err := c.SetMaxBytes(maxBytes); err != nil {
			t.Fatal(err)
		}
		if c.Wait(); c.Stats().Bytes > maxBytes {
			t.Errorf("%d bytes are left of a larger budget than %d", c.Stats().Bytes, maxBytes)
		}
		write(v, s, 20_000)
		if stats := c.Stats(); stats.MaxBytes != maxBytes || stats.Bytes > maxBytes || stats.Bytes < maxBytes*3/4 {
			t.Errorf("a budget of %d has %d of %d bytes", maxBytes, stats.Bytes, stats.MaxBytes)
		}
	}
	if c.SetMaxBytes(1) == nil {
		t.Error("a budget of one byte is accepted")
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
