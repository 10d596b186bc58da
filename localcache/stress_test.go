package localcache

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// A model is a way to keep the cache coherent: the package's own, or one that lacks a precaution. Keys are small
// numbers, and values are versions.
type model interface {
	token(k int) Token
	fill(k int, token Token, version uint64)
	read(k int) (version uint64, ok bool)
	invalidate(k int)
	flush()
}

const modelKeys = 32

// sound is the package as it is.
type sound struct {
	c    *Cache
	s    *Shard
	v    *View[uint64]
	keys [modelKeys]Key
}

func newSound(c *Cache) *sound {
	m := &sound{c: c, s: c.NewShard(), v: NewView[uint64](c, "model")}
	m.s.Renew(Now())
	for i := range m.keys {
		m.keys[i] = m.v.Key(string(rune('a' + i)))
	}
	return m
}

func (m *sound) token(k int) Token { return m.v.Token(m.keys[k], m.s) }
func (m *sound) fill(k int, token Token, version uint64) {
	m.v.Fill(m.keys[k], token, version, Never, 0)
}
func (m *sound) read(k int) (uint64, bool) {
	version, r := m.v.Get(m.keys[k], Now(), 0)
	if r != Hit {
		return 0, false
	}
	return *version, true
}
func (m *sound) invalidate(k int) { m.v.Invalidate(m.keys[k], Tracking) }
func (m *sound) flush()           { m.s.Renew(Now()) }

// lateToken takes the token when the value is there, not before it is fetched.
type lateToken struct{ *sound }

func (m lateToken) fill(k int, _ Token, version uint64) { m.sound.fill(k, m.token(k), version) }

// deletionFirst takes the entry out in one step and moves the generation in another.
type deletionFirst struct {
	*sound
	between func()
}

func (m deletionFirst) invalidate(k int) {
	key := m.keys[k]
	m.c.mu.Lock()
	if e := m.c.index.find(key); e != nil {
		m.c.drop(e, removedInvalidated)
		m.c.invalidated[Tracking]++
	}
	m.c.mu.Unlock()
	m.between()
	m.c.stripe(key).Add(1)
}

// emptying flushes by taking out what is there, and begins no epoch.
type emptying struct{ *sound }

func (m emptying) flush() {
	for _, p := range m.c.pages() {
		m.c.visit(p, func(e *header) { m.c.drop(e, removedFlushed) })
	}
}

// stress runs readers, invalidators and a flusher against a source whose values are versions. It counts the hits and
// the stale reads. A read is stale if its version is older than an invalidation or a flush that had returned before the
// read began. stress ends after the given number of reads, or with untilStale at the first stale read.
func stress(m model, reads int64, untilStale bool) (stale, hits int64) {
	var source, floor [modelKeys]atomic.Uint64
	raise := func(k int, version uint64) {
		for {
			old := floor[k].Load()
			if old >= version || floor[k].CompareAndSwap(old, version) {
				return
			}
		}
	}
	var left, staleReads, hitReads atomic.Int64
	left.Store(reads)
	stop := func() bool { return left.Load() <= 0 || untilStale && staleReads.Load() > 0 }

	var wg sync.WaitGroup
	write := func(k int) {
		version := source[k].Add(1)
		m.invalidate(k)
		raise(k, version)
	}
	flush := func() {
		var versions [modelKeys]uint64
		for k := range versions {
			versions[k] = source[k].Add(1)
		}
		m.flush()
		for k, version := range versions {
			raise(k, version)
		}
	}
	// Every goroutine reads, writes and flushes, so the mix does not depend on how they are scheduled.
	for g := range 8 {
		wg.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(g)))
			for !stop() {
				k := random.IntN(modelKeys)
				switch n := random.IntN(500); {
				case n == 0:
					flush()
				case n < 100:
					write(k)
				}
				left.Add(-1)
				atLeast := floor[k].Load()
				if version, ok := m.read(k); ok {
					hitReads.Add(1)
					if version < atLeast {
						staleReads.Add(1)
					}
					continue
				}
				token := m.token(k)
				version := source[k].Load()
				runtime.Gosched() // the answer is on its way
				m.fill(k, token, version)
			}
		})
	}
	wg.Wait()
	return staleReads.Load(), hitReads.Load()
}

func TestStress(t *testing.T) {
	c, _ := open(t, Options{MaxBytes: 1 << 20})
	reads := int64(1_000_000)
	if raceDetector || testing.Short() {
		reads /= 20
	}
	stale, hits := stress(newSound(c), reads, false)
	t.Logf("%d of %d reads hit", hits, reads)
	if stale != 0 {
		t.Errorf("%d stale reads", stale)
	}
	if hits < reads/100 {
		t.Errorf("only %d of %d reads hit: this run shows nothing", hits, reads)
	}
	checkBooks(t, c)
}

// The stress test fails for each model that lacks a precaution.
func TestStressFindsRejectedPatterns(t *testing.T) {
	for name, broken := range map[string]func(*sound) model{
		"token when the value is there": func(m *sound) model { return lateToken{m} },
		"deletion first":                func(m *sound) model { return deletionFirst{m, runtime.Gosched} },
		"flush without an epoch":        func(m *sound) model { return emptying{m} },
	} {
		t.Run(name, func(t *testing.T) {
			c, _ := open(t, Options{MaxBytes: smallestBudget})
			if stale, _ := stress(broken(newSound(c)), 50_000_000, true); stale == 0 {
				t.Error("not found")
			}
		})
	}
}

// TestRejectedPatterns forces each rejected pattern to serve a version that was invalidated before the read began, and
// shows that the same sequence of steps leaves the package's own pattern unharmed.
func TestRejectedPatterns(t *testing.T) {
	const key, old = 3, 1
	for _, harmful := range []bool{true, false} {
		check := func(t *testing.T, m model) {
			t.Helper()
			version, ok := m.read(key)
			if stale := ok && version == old; stale != harmful {
				t.Errorf("harmful %t: read %d, %v", harmful, version, ok)
			}
		}
		choose := func(m *sound, broken model) model {
			if harmful {
				return broken
			}
			return m
		}
		t.Run("token when the value is there", func(t *testing.T) {
			c, _ := open(t, Options{})
			m := newSound(c)
			chosen := choose(m, lateToken{m})
			token := chosen.token(key)
			chosen.invalidate(key) // while the value is being fetched
			chosen.fill(key, token, old)
			check(t, chosen)
		})
		t.Run("deletion first", func(t *testing.T) {
			c, _, b := openWithBreakpoints(t)
			m := newSound(c)
			token := m.token(key)
			finish := b.run(m.keys[key], func() { m.fill(key, token, old) })
			chosen := choose(m, deletionFirst{m, finish}) // the fill goes on between the two steps
			chosen.invalidate(key)
			if !harmful {
				finish()
			}
			check(t, chosen)
		})
		t.Run("flush without an epoch", func(t *testing.T) {
			c, _, b := openWithBreakpoints(t)
			m := newSound(c)
			chosen := choose(m, emptying{m})
			token := chosen.token(key)
			finish := b.run(m.keys[key], func() { chosen.fill(key, token, old) })
			chosen.flush()
			finish()
			check(t, chosen)
		})
	}
}
