package localcache

import (
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// open returns a cache with one live shard. When the test ends, the cache is checked and closed.
func open(t testing.TB, o Options) (*Cache, *Shard) {
	t.Helper()
	c, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	t.Cleanup(func() { checkBooks(t, c) })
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
