package inflight

import (
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// MaxOrphans is how many loader calls of a cache go on without a reader. They let a slow item reach the cache although
// every caller gives up. More of them would take the source's connections from the calls that readers wait for.
// The default pool of pgx has as few as four connections.
const MaxOrphans = 2

// Demand knows which loader calls of one cache still have readers, and cancels the others. The zero value is ready.
type Demand[K comparable] struct {
	mu      sync.Mutex
	readers map[K]int
	calls   map[K]*demanded // the latest call of each key
	orphans int
	usual   time.Duration // how long the last call took; 0 before the first
}

type demanded struct {
	cancel    func()
	began     localcache.Instant
	keptUntil localcache.Instant
	overdue   bool        // TakeOverdue has returned it
	wanted    int         // its keys that have readers
	orphan    bool        // it counts towards MaxOrphans
	expiry    *time.Timer // of an orphan; may be nil
}

// Join adds a reader of some keys, who must Leave.
func (d *Demand[K]) Join(keys ...K) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		lists.Put(&d.readers, key, d.readers[key]+1)
		if c := d.calls[key]; c != nil && d.readers[key] == 1 {
			c.wanted++
			d.adopt(c)
		}
	}
}

// Leave removes a reader.
func (d *Demand[K]) Leave(keys ...K) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		d.readers[key]--
		if d.readers[key] > 0 {
			continue
		}
		delete(d.readers, key)
		if c := d.calls[key]; c != nil {
			c.wanted--
			d.shed(c)
		}
	}
	if len(d.readers) == 0 && len(keys) > keptFlights {
		d.readers = nil // a map does not shrink
	}
}

// Begin adds a call for some keys, until end is called. A result that comes after keptUntil serves no later reader.
// cancel must not block, and may be called at once.
func (d *Demand[K]) Begin(keys []K, keptUntil localcache.Instant, cancel func()) (end func()) {
	c := &demanded{cancel: cancel, began: localcache.Now(), keptUntil: keptUntil}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		lists.Put(&d.calls, key, c)
		c.wanted += min(d.readers[key], 1)
	}
	d.shed(c)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, key := range keys {
			if d.calls[key] == c {
				delete(d.calls, key)
			}
		}
		d.adopt(c)
		if !c.overdue {
			d.usual = max(localcache.Now().Sub(c.began), time.Nanosecond)
		}
	}
}

// TakeOverdue returns the function that cancels a key's call, if that call has outlasted a reader's whole timeout,
// although two calls usually fit into it. Otherwise it returns nil. It returns each call only once.
func (d *Demand[K]) TakeOverdue(key K, timeout time.Duration) (cancel func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.calls[key]
	usuallyFast := d.usual > 0 && 2*d.usual < timeout
	if c == nil || c.overdue || !usuallyFast || localcache.Now().Sub(c.began) < timeout {
		return nil
	}
	c.overdue = true
	return c.cancel
}

// shed makes a call without readers an orphan, or cancels it.
func (d *Demand[K]) shed(c *demanded) {
	if c.wanted > 0 {
		return
	}
	now := localcache.Now()
	if d.orphans == MaxOrphans || now >= c.keptUntil {
		c.cancel()
		return
	}
	c.orphan = true
	d.orphans++
	if c.keptUntil != localcache.Never {
		c.expiry = time.AfterFunc(c.keptUntil.Sub(now), c.cancel)
	}
}

// adopt frees the place of an orphan.
func (d *Demand[K]) adopt(c *demanded) {
	if c.orphan {
		c.orphan = false
		d.orphans--
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}
