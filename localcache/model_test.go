package localcache

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// A plainMap is what a cache without a budget would hold for one shard.
type plainMap struct {
	values map[Key]int // what may be served while live
	live   bool
	held   bool // the link is lost, and values may come back
}

func (m *plainMap) begin() { *m = plainMap{values: map[Key]int{}, live: true} }

// A fetch has its token and has not been filled yet.
type fetch struct {
	key   Key
	token Token
	void  bool // an invalidation or a new epoch has come between
}

// TestAgainstPlainMap mixes fills, invalidations, flushes, disconnects and budget changes. The cache may serve only the
// map's values. If the budget holds them all, it must serve them all. The seed fixes the operations, but not
// ristretto's timing.
func TestAgainstPlainMap(t *testing.T) {
	for seed := range uint64(6) {
		maxBytes, evicts := int64(smallestBudget), true
		if seed%3 == 2 {
			maxBytes, evicts = 64<<20, false
		}
		t.Run(fmt.Sprintf("seed %d, %d MiB", seed, maxBytes>>20), func(t *testing.T) {
			c, s := open(t, Options{MaxBytes: maxBytes})
			mixOperations(t, c, s, rand.New(rand.NewPCG(seed, 0)), evicts)
			checkBooks(t, c)
			if e := c.Stats().Evictions; evicts != (e.Capacity+e.Rejected > 0) {
				t.Errorf("evictions expected: %t, but %+v", evicts, e)
			}
		})
	}
}

func mixOperations(t *testing.T, c *Cache, s *Shard, random *rand.Rand, evicts bool) {
	v := NewView[int](c, "v")
	var (
		m        plainMap
		fetches  []fetch
		reserved int64
	)
	m.begin()
	check := func(step int, k Key, mustHit bool) {
		want, ok := m.values[k]
		switch got, r := v.Get(k, Now(), 0); {
		case r == Hit && (!m.live || !ok || *got != want):
			t.Fatalf("step %d: served %d; the map has %d (%t), live %t", step, *got, want, ok, m.live)
		case r != Hit && m.live && ok && mustHit:
			t.Fatalf("step %d: %v, but the map has %d", step, r, want)
		}
	}
	newEpoch := func() {
		m.begin()
		for i := range fetches {
			fetches[i].void = true
		}
	}
	for step := range 10_000 {
		k := v.Key(fmt.Sprint(random.IntN(1 + random.IntN(1500))))
		switch n := random.IntN(2000); {
		case n < 600:
			check(step, k, !evicts)
		case n < 1100:
			if m.held {
				delete(m.values, k) // see View.Token
			}
			fetches = append(fetches, fetch{key: k, token: v.Token(k, s), void: !m.live})
		case n < 1750 && len(fetches) > 0:
			i := random.IntN(len(fetches))
			f := fetches[i]
			fetches = slices.Delete(fetches, i, i+1)
			switch r := v.Fill(f.key, f.token, step, Never, 8<<random.IntN(12)); {
			case r == Filled && (f.void || !m.live):
				t.Fatalf("step %d: a void fetch was filled", step)
			case r == Filled:
				m.values[f.key] = step
				check(step, f.key, !evicts)
			case r == FillEpoch && m.held:
				delete(m.values, f.key) // see View.Fill
			}
		case n < 1900:
			v.Invalidate(k, Tracking)
			delete(m.values, k)
			for i := range fetches {
				fetches[i].void = fetches[i].void || fetches[i].key == k
			}
			check(step, k, false)
		case n < 1901 && m.live:
			c.Flush()
			newEpoch()
		case n < 1904:
			s.Hold()
			m.live, m.held = false, true
		case n < 1950 && m.held && n%4 > 0:
			m.live, m.held = s.Resume(Now()), false
		case n < 1950 && m.held:
			s.Forget(s.Restart(Now()))
			newEpoch()
		case n >= 1995:
			checkBooks(t, c)
			if stats := c.Stats(); stats.Bytes > stats.MaxBytes && reserved < smallestBudget/4 {
				t.Fatalf("step %d: %d bytes on the books of %d", step, stats.Bytes, stats.MaxBytes)
			}
		case n >= 1990:
			next := random.Int64N(smallestBudget) >> random.IntN(4)
			c.Reserve(next - reserved)
			reserved = next
		}
	}
}
