package localcache

import (
	"fmt"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// open returns a cache that is closed when the test ends, with one live shard.
func open(t testing.TB, o Options) (*Cache, *Shard) {
	t.Helper()
	c, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	s := c.NewShard()
	s.Renew(Now())
	return c, s
}

// bubble runs a test in virtual time, so that a slow machine does not sweep dead entries before the test sees them.
func bubble(t *testing.T, f func(*testing.T)) { virtualtime.Test(t, f) }

func mustFill[V any](t testing.TB, v *View[V], k Key, token Token, value V, deadline Instant, cost int64) {
	t.Helper()
	if r := v.Fill(k, token, value, deadline, cost); r != Filled {
		t.Fatalf("Fill: %v", r)
	}
}

// sweep runs the periodic sweep now.
func sweep(c *Cache) {
	c.sweepRequests.Give()
	c.Wait()
}

// checkBooks compares the statistics with each other, and the index with the window and with ristretto. No other
// goroutine may use the cache meanwhile.
func checkBooks(t testing.TB, c *Cache) {
	t.Helper()
	c.Wait()
	if wrong := auditBooks(c); wrong != "" {
		t.Error(wrong)
	}
}

func auditBooks(c *Cache) string {
	stats := c.Stats()
	c.mu.Lock()
	defer c.mu.Unlock()
	held := map[*header]bool{}
	for e := c.window.oldest(); e != &c.window.end; e = e.newer {
		held[e] = true
	}
	inWindow, storedBytes := len(held), int64(0)
	if !c.closed() {
		c.store.cache.IterValues(func(e *header) bool {
			held[e] = true
			return false
		})
		storedBytes = c.store.cache.MaxCost() - c.store.cache.RemainingCost()
	}
	var items, bytes int64
	for _, p := range c.index.pages {
		for e := range p.all {
			if !held[e] {
				return fmt.Sprintf("%v is in the index, but neither in the window nor in ristretto", e.key())
			}
			items++
			bytes += e.cost()
		}
	}
	if stats.Items != items || int64(len(held)) != items || inWindow != c.window.entries {
		return fmt.Sprintf("%d items on the books, %d in the index, %d held; %d in a window of %d",
			stats.Items, items, len(held), inWindow, c.window.entries)
	}
	if stats.Bytes-c.fixed() != bytes || c.window.bytes+storedBytes != bytes || c.backlog.deletedBytes != 0 {
		return fmt.Sprintf("%d bytes on the books, %d in the index, %d in the window, %d in ristretto, %d deleted",
			stats.Bytes-c.fixed(), bytes, c.window.bytes, storedBytes, c.backlog.deletedBytes)
	}
	e, i := stats.Evictions, stats.Invalidations
	removed := e.Capacity + e.Expired + e.Rejected + e.Flushed + e.Replaced +
		i.Tracking.Evicted + i.Broadcast.Evicted + i.Local.Evicted
	if stats.Fills.Accepted != uint64(stats.Items)+removed {
		return fmt.Sprintf("%d fills, but %d items and %d departures: %+v",
			stats.Fills.Accepted, stats.Items, removed, stats)
	}
	return ""
}

// breakpoints stops fills and invalidations when they are about to change something.
type breakpoints struct {
	mu  sync.Mutex
	set map[Key]*breakpoint
}

type breakpoint struct {
	reached chan struct{}
	resume  chan struct{}
}

func (b *breakpoints) before(k Key) {
	b.mu.Lock()
	p := b.set[k]
	delete(b.set, k)
	b.mu.Unlock()
	if p != nil {
		close(p.reached)
		<-p.resume
	}
}

// run starts f, which fills or invalidates k, and returns when f is about to take the lock. finish lets f continue, and
// waits for it.
func (b *breakpoints) run(k Key, f func()) (finish func()) {
	p := &breakpoint{reached: make(chan struct{}), resume: make(chan struct{})}
	b.mu.Lock()
	b.set[k] = p
	b.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	<-p.reached
	return func() {
		close(p.resume)
		<-done
	}
}

func openWithBreakpoints(t testing.TB) (*Cache, *Shard, *breakpoints) {
	t.Helper()
	c, s := open(t, Options{})
	b := &breakpoints{set: map[Key]*breakpoint{}}
	c.beforeLock = b.before
	return c, s, b
}

func get(t *testing.T, v *View[string], k Key) {
	t.Helper()
	if value, r := v.Get(k, Now(), 0); r != Hit || *value != "value" {
		t.Fatal(r)
	}
}
