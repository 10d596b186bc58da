package inflight

import (
	"container/list"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// ReaderCounts is the account of a cache's readers. It cancels a loader call without a reader, an orphan, in two cases:
//
//   - Nothing would keep its result.
//   - It is overdue, and a later call needs the source: see MakeRoom.
//
// The zero value is ready.
type ReaderCounts struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*keyCounts
	shedder *shedder // nil before the first call
}

// A keyCounts has the readers and the loader calls of one key.
type keyCounts struct {
	waiting int // readers inside their calls
	leaving int // readers that have a stale answer, and still want the load
	calls   []*runningCall
}

func (counts *keyCounts) wanted() bool { return counts != nil && counts.waiting+counts.leaving > 0 }

type runningCall struct {
	keys      []localcache.Key
	cancel    func()
	began     localcache.Instant
	keptUntil localcache.Instant
	ahead     int           // calls that were running when it began
	wanted    int           // its keys that have readers
	place     *list.Element // among the orphans, or nil
	expiry    *time.Timer   // of an orphan; may be nil
	cancelled bool
	counted   bool // in shedder.late
}

// Join adds a waiting reader of some keys, who must Leave or LeaveAfter.
func (rc *ReaderCounts) Join(keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) { counts.waiting++ })
}

// Leave removes a waiting reader.
func (rc *ReaderCounts) Leave(keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) { counts.waiting-- })
}

// LeaveAfter is Leave for a reader whose loads stay wanted for a while.
func (rc *ReaderCounts) LeaveAfter(while time.Duration, keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) {
		counts.waiting--
		counts.leaving++
	})
	time.AfterFunc(while, func() { rc.change(keys, func(counts *keyCounts) { counts.leaving-- }) })
}

// Readers describes the readers of a key.
type Readers struct {
	Waiting bool // one is inside its call
	Wanted  bool // one is waiting or lingering
}

// Of returns the readers of a key.
func (rc *ReaderCounts) Of(key localcache.Key) Readers {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	counts := rc.byKey[key]
	if counts == nil {
		return Readers{}
	}
	return Readers{Waiting: counts.waiting > 0, Wanted: counts.wanted()}
}

// change applies a change to the account of each key, and tells the key's calls if it gains or loses its readers.
func (rc *ReaderCounts) change(keys []localcache.Key, apply func(*keyCounts)) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range keys {
		counts := rc.open(key)
		was := counts.wanted()
		apply(counts)
		for _, c := range counts.calls {
			switch is := counts.wanted(); {
			case is && !was:
				c.wanted++
				rc.adopt(c)
			case was && !is:
				c.wanted--
				rc.orphanIfUnwanted(c)
			}
		}
		rc.closeIfIdle(key, counts)
	}
	if len(rc.byKey) == 0 && len(keys) > keptFlights {
		rc.byKey = nil // a map does not shrink
	}
}

func (rc *ReaderCounts) open(key localcache.Key) *keyCounts {
	counts := rc.byKey[key]
	if counts == nil {
		counts = new(keyCounts)
		lists.Put(&rc.byKey, key, counts)
	}
	return counts
}

func (rc *ReaderCounts) closeIfIdle(key localcache.Key, counts *keyCounts) {
	if !counts.wanted() && len(counts.calls) == 0 {
		delete(rc.byKey, key)
	}
}

// Begin adds a call for some distinct keys, until end is called. A result that comes after keptUntil serves no later reader.
// cancel must not block, and may be called at once.
func (rc *ReaderCounts) Begin(keys []localcache.Key, keptUntil localcache.Instant, cancel func()) (end func(succeeded bool)) {
	c := &runningCall{keys: keys, cancel: cancel, began: localcache.Now(), keptUntil: keptUntil}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.shedder == nil {
		rc.shedder = new(shedder)
	}
	c.ahead = rc.shedder.running
	rc.shedder.running++
	for _, key := range keys {
		counts := rc.open(key)
		counts.calls = append(counts.calls, c)
		if counts.wanted() {
			c.wanted++
		}
	}
	rc.orphanIfUnwanted(c)
	return func(succeeded bool) { rc.end(c, succeeded) }
}

func (rc *ReaderCounts) end(c *runningCall, succeeded bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range c.keys {
		counts := rc.byKey[key]
		counts.calls = slices.DeleteFunc(counts.calls, func(other *runningCall) bool { return other == c })
		rc.closeIfIdle(key, counts)
	}
	rc.adopt(c)
	rc.shedder.running--
	if succeeded && !c.cancelled {
		rc.shedder.finished(c)
	}
}

func (rc *ReaderCounts) orphanIfUnwanted(c *runningCall) {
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
	rc.shedder.add(c)
}

// adopt ends the time in which a call is an orphan.
func (rc *ReaderCounts) adopt(c *runningCall) {
	if c.place != nil {
		rc.shedder.orphans.Remove(c.place)
		c.place = nil
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

// MakeRoom precedes a loader call. On a source that has fallen behind, it cancels one orphan: see shedder.
func (rc *ReaderCounts) MakeRoom() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.shedder == nil {
		return
	}
	if c := rc.shedder.victim(); c != nil {
		rc.adopt(c)
		c.cancelled = true
		c.cancel()
	}
}

// CancelledFromOutside follows a call that has failed with the cancellation of another context. If MakeRoom may have
// caused that, through a singleflight or a dataloader, it cancels no further call.
func (rc *ReaderCounts) CancelledFromOutside() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if s := rc.shedder; s != nil && len(s.spared) > 0 {
		s.coupled = true
	}
}

// Usual returns how long a loader call takes on the healthy source. It is 0 until a call has succeeded.
func (rc *ReaderCounts) Usual() time.Duration {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.shedder == nil {
		return 0
	}
	return rc.shedder.usual
}
