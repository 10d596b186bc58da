package inflight

import (
	"container/list"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Demand is the account of a cache's readers. It cancels a loader call without a reader, an orphan, in two cases:
//
//   - Nothing would keep its result.
//   - It is overdue, and a later call needs the source: see MakeRoom.
//
// The zero value is ready.
type Demand struct {
	mu       sync.Mutex
	accounts map[localcache.Key]*account
	backlog  *backlog // nil before the first call
}

// An account has the readers and the loader calls of one key.
type account struct {
	waiting   int // readers inside their calls
	lingering int // readers that have a stale answer, and still want the load
	calls     []*demanded
}

func (a *account) wanted() bool { return a != nil && a.waiting+a.lingering > 0 }

type demanded struct {
	keys      []localcache.Key
	cancel    func()
	began     localcache.Instant
	keptUntil localcache.Instant
	ahead     int           // calls that were running when it began
	wanted    int           // its keys that have readers
	place     *list.Element // among the orphans, or nil
	expiry    *time.Timer   // of an orphan; may be nil
	cancelled bool
	counted   bool // in backlog.late
}

// Join adds a waiting reader of some keys, who must Leave or Linger.
func (d *Demand) Join(keys ...localcache.Key) {
	d.change(keys, func(a *account) { a.waiting++ })
}

// Leave removes a waiting reader.
func (d *Demand) Leave(keys ...localcache.Key) {
	d.change(keys, func(a *account) { a.waiting-- })
}

// Linger is Leave for a reader whose loads stay wanted for a while.
func (d *Demand) Linger(while time.Duration, keys ...localcache.Key) {
	d.change(keys, func(a *account) {
		a.waiting--
		a.lingering++
	})
	time.AfterFunc(while, func() { d.change(keys, func(a *account) { a.lingering-- }) })
}

// Readers describes the readers of a key.
type Readers struct {
	Waiting bool // one is inside its call
	Wanted  bool // one is waiting or lingering
}

// Of returns the readers of a key.
func (d *Demand) Of(key localcache.Key) Readers {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.accounts[key]
	if a == nil {
		return Readers{}
	}
	return Readers{Waiting: a.waiting > 0, Wanted: a.wanted()}
}

// change applies a change to the account of each key, and tells the key's calls if it gains or loses its readers.
func (d *Demand) change(keys []localcache.Key, apply func(*account)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		a := d.open(key)
		was := a.wanted()
		apply(a)
		for _, c := range a.calls {
			switch is := a.wanted(); {
			case is && !was:
				c.wanted++
				d.adopt(c)
			case was && !is:
				c.wanted--
				d.orphanIfUnwanted(c)
			}
		}
		d.closeIfIdle(key, a)
	}
	if len(d.accounts) == 0 && len(keys) > keptFlights {
		d.accounts = nil // a map does not shrink
	}
}

func (d *Demand) open(key localcache.Key) *account {
	a := d.accounts[key]
	if a == nil {
		a = new(account)
		lists.Put(&d.accounts, key, a)
	}
	return a
}

func (d *Demand) closeIfIdle(key localcache.Key, a *account) {
	if !a.wanted() && len(a.calls) == 0 {
		delete(d.accounts, key)
	}
}

// Begin adds a call for some distinct keys, until end is called. A result that comes after keptUntil serves no later reader.
// cancel must not block, and may be called at once.
func (d *Demand) Begin(keys []localcache.Key, keptUntil localcache.Instant, cancel func()) (end func(succeeded bool)) {
	c := &demanded{keys: keys, cancel: cancel, began: localcache.Now(), keptUntil: keptUntil}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.backlog == nil {
		d.backlog = new(backlog)
	}
	c.ahead = d.backlog.running
	d.backlog.running++
	for _, key := range keys {
		a := d.open(key)
		a.calls = append(a.calls, c)
		if a.wanted() {
			c.wanted++
		}
	}
	d.orphanIfUnwanted(c)
	return func(succeeded bool) { d.end(c, succeeded) }
}

func (d *Demand) end(c *demanded, succeeded bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range c.keys {
		a := d.accounts[key]
		a.calls = slices.DeleteFunc(a.calls, func(other *demanded) bool { return other == c })
		d.closeIfIdle(key, a)
	}
	d.adopt(c)
	d.backlog.running--
	if succeeded && !c.cancelled {
		d.backlog.finished(c)
	}
}

func (d *Demand) orphanIfUnwanted(c *demanded) {
	if c.wanted > 0 || c.cancelled {
		return
	}
	now := localcache.Now()
	if now >= c.keptUntil {
		c.cancelled = true
		c.cancel()
		return
	}
	if c.keptUntil != localcache.Never {
		c.expiry = time.AfterFunc(c.keptUntil.Sub(now), c.cancel)
	}
	d.backlog.add(c)
}

// adopt ends the time in which a call is an orphan.
func (d *Demand) adopt(c *demanded) {
	if c.place != nil {
		d.backlog.orphans.Remove(c.place)
		c.place = nil
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

// MakeRoom precedes a loader call. On a source that has fallen behind, it cancels one orphan: see backlog.
func (d *Demand) MakeRoom() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.backlog == nil {
		return
	}
	if c := d.backlog.victim(); c != nil {
		d.adopt(c)
		c.cancelled = true
		c.cancel()
	}
}

// CancelledFromOutside follows a call that has failed with the cancellation of another context. If MakeRoom may have
// caused that, through a singleflight or a dataloader, it cancels no further call.
func (d *Demand) CancelledFromOutside() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if b := d.backlog; b != nil && len(b.spared) > 0 {
		b.coupled = true
	}
}

// Usual returns how long a loader call takes on the healthy source. It is 0 until a call has succeeded.
func (d *Demand) Usual() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.backlog == nil {
		return 0
	}
	return d.backlog.usual
}
