package inflight

import (
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// ReaderCounts counts the readers that wait for each key of a cache. A loader call whose readers have all left is an
// orphan. An orphan normally goes on, because later readers can use its result. ReaderCounts cancels it in two cases:
//
//   - The result could not be cached.
//   - Too many orphans are overdue: see shedder.
//
// The zero value is ready.
type ReaderCounts struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*keyCounts
	shedder *shedder // nil before the first loader call
}

// A keyCounts has the readers and the loader calls of one key.
type keyCounts struct {
	waiting int // readers whose read has not returned
	leaving int // readers that have returned with a stale value, and still want the load: see LeaveAfter
	calls   []*runningCall
}

func (counts *keyCounts) wanted() bool { return counts != nil && counts.waiting+counts.leaving > 0 }

// A runningCall is a loader call between Begin and its end.
type runningCall struct {
	keys      []localcache.Key
	cancel    func()
	began     localcache.Instant
	keptUntil localcache.Instant
	serial    uint64      // orders the calls by their start
	ahead     int         // how many other loader calls were running when this call began
	wanted    int         // how many of its keys have readers; at 0 the call may be cancelled
	expiry    *time.Timer // cancels the call at keptUntil if it has no reader; may be nil
	cancelled bool
	wasOrphan bool
}

// Join counts a reader that waits for some keys. The reader must call Leave or LeaveAfter.
func (rc *ReaderCounts) Join(keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) { counts.waiting++ })
}

// Leave removes a waiting reader.
func (rc *ReaderCounts) Leave(keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) { counts.waiting-- })
}

// LeaveAfter removes a waiting reader, but protects its loads from cancellation for a while. It is for a reader that
// has got a stale value, and whose loads are meant to replace that value.
func (rc *ReaderCounts) LeaveAfter(while time.Duration, keys ...localcache.Key) {
	rc.change(keys, func(counts *keyCounts) {
		counts.waiting--
		counts.leaving++
	})
	time.AfterFunc(while, func() { rc.change(keys, func(counts *keyCounts) { counts.leaving-- }) })
}

// Readers describes the readers of a key.
type Readers struct {
	Waiting bool // at least one reader's read has not returned
	Wanted  bool // at least one reader is waiting, or is within the time of its LeaveAfter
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

// change applies a change to the counts of each key. A loader call becomes an orphan when its keys lose their last
// reader, and stops being an orphan when a reader arrives.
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
	rc.enforceLimit()
	if len(rc.byKey) == 0 && len(keys) > keptFlights {
		rc.byKey = nil // frees the memory of a large batch, because a Go map does not shrink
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

// An End records the end of a loader call. advise is true the first time that an overdue orphan succeeds after others
// were cancelled. Those may have been slow too, and not stuck, so the user may need a higher limit.
type End func(succeeded bool) (advise bool)

// Begin records a loader call for some distinct keys, until End is called. A result that comes after keptUntil cannot
// be cached, so from then on the call is cancelled if it has no reader. cancel must not block, and may be called at
// once. All calls must pass the same maxOrphans and slots.
func (rc *ReaderCounts) Begin(
	keys []localcache.Key, keptUntil localcache.Instant, maxOrphans int, slots *Limiter, cancel func(),
) End {
	c := &runningCall{keys: keys, cancel: cancel, began: localcache.Now(), keptUntil: keptUntil}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.shedder == nil {
		rc.shedder = &shedder{limit: maxOrphans, slots: slots}
	}
	c.serial, c.ahead = rc.shedder.begun, rc.shedder.running
	rc.shedder.begun++
	rc.shedder.running++
	for _, key := range keys {
		counts := rc.open(key)
		counts.calls = append(counts.calls, c)
		if counts.wanted() {
			c.wanted++
		}
	}
	rc.orphanIfUnwanted(c)
	rc.enforceLimit()
	return func(succeeded bool) bool { return rc.end(c, succeeded) }
}

func (rc *ReaderCounts) end(c *runningCall, succeeded bool) (advise bool) {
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
		advise = rc.shedder.succeeded(c)
	}
	rc.enforceLimit()
	return advise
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
	i, _ := rc.shedder.find(c)
	rc.shedder.orphans = slices.Insert(rc.shedder.orphans, i, c)
	c.wasOrphan = true
}

// adopt takes a loader call off the list of calls without a reader, and stops the timer that would cancel it.
func (rc *ReaderCounts) adopt(c *runningCall) {
	if i, found := rc.shedder.find(c); found {
		rc.shedder.orphans = slices.Delete(rc.shedder.orphans, i, i+1)
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

// EnforceLimit cancels the overdue orphans beyond the limit. Call it when a load begins to wait for a slot.
func (rc *ReaderCounts) EnforceLimit() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.enforceLimit()
}

func (rc *ReaderCounts) enforceLimit() {
	s := rc.shedder
	if s == nil {
		return
	}
	if s.timer != nil {
		s.timer.Stop()
	}
	for c := s.surplus(); c != nil; c = s.surplus() {
		if wait := s.untilOverdue(c); wait > 0 {
			s.timer = time.AfterFunc(wait, rc.EnforceLimit)
			return
		}
		rc.adopt(c)
		s.Shed++
		c.cancelled = true
		c.cancel()
	}
}

// CancelledFromOutside records that a loader call has failed with the cancellation of another context. If the limit has
// cancelled any call, it may have caused that failure, and is turned off for good:
//
//  1. Loads A and B share one query through a singleflight or a dataloader. The query has the context of A.
//  2. The limit cancels A, which has no reader.
//  3. B fails too, although its reader still waits.
func (rc *ReaderCounts) CancelledFromOutside() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if s := rc.shedder; s != nil && s.Shed > 0 {
		s.coupled = true
	}
}

// Stats describes the loader calls so far.
func (rc *ReaderCounts) Stats() LoadStats {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.shedder == nil {
		return LoadStats{}
	}
	return rc.shedder.LoadStats
}
