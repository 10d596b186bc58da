package localcache

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
)

// A reader reads through a cache that holds about 200 entries, and keeps pace with ristretto.
type reader struct {
	*Cache
	shard *Shard
	view  *View[int]
}

const readerCost = 3000

func openReader(t *testing.T) reader {
	// ristretto drops accesses while its goroutine waits for a processor. With one processor, that goroutine runs
	// whenever the store yields.
	procs := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(procs) })
	c, s := open(t, Options{MaxBytes: smallestBudget})
	return reader{c, s, NewView[int](c, "v")}
}

func (r reader) key(n int) Key { return r.view.Key(fmt.Sprint(n)) }

func (r reader) fill(n int) FillResult {
	return r.view.Fill(r.key(n), r.view.Token(r.key(n), r.shard), n, Never, readerCost)
}

func (r reader) has(n int) bool {
	_, result := r.view.Get(r.key(n), Now(), 0)
	return result == Hit
}

// read reads count keys, fills those that miss, and returns the number of hits.
func (r reader) read(from, count int) (hits int) {
	for n := from; n < from+count; n++ {
		if r.has(n) {
			hits++
			continue
		}
		r.fill(n)
		r.Wait()
	}
	return hits
}

// stall holds up the cache's goroutine, and with it ristretto, until resume is called.
func stall(c *Cache) (resume func()) {
	c.Wait() // so the run that begins below finds nothing to do
	c.waitBegins <- struct{}{}
	return func() { <-c.waitEnds }
}

func TestRistrettoHoldsEntriesUntilTheyAreInvalidated(t *testing.T) {
	r := openReader(t)
	r.read(0, 100)
	if e, ok := r.store.cache.Get(r.key(0).storeKey()); !ok || *(*int)(e.value()) != 0 {
		t.Fatal("ristretto does not hold the entry")
	}
	r.view.Invalidate(r.key(0), Tracking)
	r.Wait()
	if _, ok := r.store.cache.Get(r.key(0).storeKey()); ok {
		t.Error("ristretto holds the entry after its invalidation")
	}
	checkBooks(t, r.Cache)
}

// LRU alone would keep none of the popular keys.
func TestPopularKeysSurviveScans(t *testing.T) {
	r := openReader(t)
	hits := 0
	for round := range 8 {
		hits = r.read(0, 100)
		r.read(0, 100)
		r.read(1000+round*400, 400)
	}
	if hits < 80 {
		t.Errorf("%d of 100 popular keys are left after a scan", hits)
	}
}

// The popular keys miss once, and the others repeatedly. So ristretto prefers the popular keys only if it learns of
// their hits.
func TestRistrettoHearsOfHits(t *testing.T) {
	r := openReader(t)
	const popular = 50
	r.read(0, popular)
	r.read(1000, 100)
	misses := 0
	for round := range 60 {
		misses += popular - r.read(0, popular)
		r.read(1000+round%20*30, 30)
	}
	if misses > 10 {
		t.Errorf("popular keys missed %d times", misses)
	}
}

// Each key is read twice, with more keys in between than the initial window holds. Frequency alone cannot tell these
// keys from keys that are never read again.
func TestWindowGrowsForRecentKeys(t *testing.T) {
	r := openReader(t)
	hits := 0
	for n := range 2000 {
		r.read(n+30, 1)
		if again := r.read(n, 1); n >= 1500 {
			hits += again
		}
	}
	if hits < 450 {
		t.Errorf("%d of 500 second reads hit", hits)
	}
}

// Reads of a fixed Zipf distribution need no large window, also if most fills are shed before ristretto can judge them.
func TestFloodDoesNotGrowTheWindow(t *testing.T) {
	r := openReader(t)
	zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.01, 1, 5000)
	for range 100 {
		resume := stall(r.Cache)
		for range 500 {
			if n := int(zipf.Uint64()); !r.has(n) {
				r.fill(n)
			}
		}
		resume()
	}
	checkBooks(t, r.Cache)
	r.mu.Lock()
	defer r.mu.Unlock()
	if room, _ := r.room(); r.window.target > room/3 {
		t.Errorf("the window has %d %% of the room", 100*r.window.target/room)
	}
}

func TestFlushedEntriesDoNotBlockAdmission(t *testing.T) {
	r := openReader(t)
	for range 5 {
		r.read(0, 300)
	}
	r.Flush()
	r.read(1000, 150)
	if hits := r.read(1000, 150); hits != 150 {
		t.Errorf("%d of 150 keys that were filled after the flush are there", hits)
	}
	checkBooks(t, r.Cache)
}

// More fills and invalidations arrive than ristretto's queue has slots, and ristretto applies none of them.
func TestFloodDoesNotWaitForRistretto(t *testing.T) {
	r := openReader(t)
	r.read(0, 300)
	resume := stall(r.Cache)
	for n := range 35_000 {
		if r.fill(n) != Filled || !r.has(n) {
			t.Fatalf("fill %d is not visible", n)
		}
		if n%100 > 0 && (!r.view.Invalidate(r.key(n), Tracking) || r.has(n)) {
			t.Fatalf("key %d is served after its invalidation", n)
		}
	}
	r.mu.Lock()
	if used := r.used() + r.fixed(); used > smallestBudget {
		t.Errorf("%d bytes are in use", used)
	}
	r.mu.Unlock()
	resume()
	checkBooks(t, r.Cache)
}

// The old entry's deletion and the new entry reach ristretto in the same run.
func TestLateDeletionSparesTheNextEntry(t *testing.T) {
	c, s := open(t, Options{MaxBytes: 8 << 20})
	v := NewView[int](c, "v")
	const keys = 4 * batchEntries
	fillAll := func(value int) {
		for n := range keys {
			k := v.Key(fmt.Sprint(n))
			mustFill(t, v, k, v.Token(k, s), value, Never, 1000)
		}
	}
	fillAll(1)
	resume := stall(c)
	fillAll(2)
	resume()
	checkBooks(t, c)
	for n := range keys {
		if got, r := v.Get(v.Key(fmt.Sprint(n)), Now(), 0); r != Hit || *got != 2 {
			t.Fatalf("key %d: %v", n, r)
		}
	}
}

// ristretto's counters are sized for the entries that fill the budget. A nearly empty cache does not allocate them.
func TestStoreFollowsTheSizeOfValues(t *testing.T) {
	c, s := open(t, Options{MaxBytes: smallestBudget})
	v := NewView[[]byte](c, "v")
	fits := func() bool {
		items := int(c.Stats().Items)
		return c.planned >= items/2 && c.planned <= 2*items
	}
	for _, size := range []int{4000, 32} {
		write(v, s, size)
		// ristretto evicts the larger values at random. The store is resized only after as many fills as it has
		// entries.
		for round := 0; round < 3 && !fits(); round++ {
			write(v, s, size)
		}
		if !fits() {
			t.Errorf("values of %d bytes: %d items in a store for %d", size, c.Stats().Items, c.planned)
		}
		checkBooks(t, c)
	}
	c.Flush()
	c.Wait()
	if bytes := c.Stats().Bytes; bytes > smallestBudget/2 {
		t.Errorf("%d bytes after a flush", bytes)
	}
}

func TestWornStoreIsReplacedWithItsPopularKeys(t *testing.T) {
	r := openReader(t)
	const popular = 50
	r.read(0, 300)
	worn := r.store
	for round := 0; r.store == worn; round++ {
		if round > 2*rebuildAfterFills*200/30 {
			t.Fatal("the store is not replaced")
		}
		r.read(0, popular)
		r.read(1000+round*30, 30)
	}
	r.read(100_000, 200)
	if hits := r.read(0, popular); hits < popular*9/10 {
		t.Errorf("%d of %d popular keys are left", hits, popular)
	}
	checkBooks(t, r.Cache)
}

// ristretto evicts only when it admits. A smaller budget must still evict without a fill, from the window and from
// ristretto.
func TestBudgetShrinksAndGrows(t *testing.T) {
	for name, load := range map[string]func(reader){
		"popular keys": func(r reader) {
			for range 20 {
				r.read(0, 220)
			}
		},
		"large window": func(r reader) {
			r.mu.Lock()
			r.window.target = smallestBudget
			r.mu.Unlock()
			r.read(0, 300)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := openReader(t)
				load(r)
				r.Reserve(smallestBudget / 2)
				synctest.Wait()
				if stats := r.Stats(); stats.Bytes > smallestBudget || stats.Items < 30 {
					t.Errorf("%d items, %d bytes", stats.Items, stats.Bytes)
				}
				r.Reserve(-smallestBudget / 2)
				r.read(1000, 300)
				if items := r.Stats().Items; items < 180 {
					t.Errorf("%d items after the budget came back", items)
				}
				checkBooks(t, r.Cache)
			})
		})
	}
}

// The runtime ends a program in which ristretto's goroutine answers on a channel that was made in a bubble.
func TestCacheFromOutsideWorksInBubble(t *testing.T) {
	r := openReader(t)
	bubble(t, func(t *testing.T) {
		r.read(0, 500)
		checkBooks(t, r.Cache)
		r.Close()
	})
}

// stubbornRistretto stands for a version of ristretto that evicts one byte for every so many keys of cost 0.
type stubbornRistretto struct {
	ristrettoCache
	every, offers int64
}

func (r *stubbornRistretto) Set(uint64, *header, int64) bool {
	r.offers++
	return true
}

func (r *stubbornRistretto) RemainingCost() int64 { return -3 + r.offers/r.every }

func TestShrinkEndsUnlessRistrettoKeepsEvicting(t *testing.T) {
	for every, wantOffers := range map[int64]int64{maxFutileProbes: 3 * maxFutileProbes, 10 * maxFutileProbes: maxFutileProbes} {
		s := openStore(100, func(*header, removalReason) {})
		stubborn := &stubbornRistretto{ristrettoCache: s.cache, every: every}
		s.cache = stubborn
		s.shrink(0)
		s.close()
		if stubborn.offers != wantOffers {
			t.Errorf("with an eviction for every %d keys, shrink offered %d, want %d", every, stubborn.offers, wantOffers)
		}
	}
}
