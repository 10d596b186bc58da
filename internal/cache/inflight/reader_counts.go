package inflight

import (
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// DefaultMaxOrphans is the default of Config.MaxOrphanedLoads. It leaves half of the smallest usual pool free.
const DefaultMaxOrphans = minPool / 2

// ReaderCounts counts the readers that wait for each key of a cache. A loader call whose readers have all left is an
// orphan. An orphan normally goes on, because later readers can use its result. ReaderCounts cancels it in two cases:
//
//   - The result could not be cached.
//   - More than MaxOrphans orphans are overdue: see shedder.
//
// Set the exported fields before use.
type ReaderCounts struct {
	MaxOrphans int
	Slots      *Limiter // the cache's limit of concurrent loads, of which overdue orphans leave one slot free

	// OnSlowItem is called when an overdue orphan succeeds, and others were cancelled while it ran. Those may have been
	// slow too, and not stuck.
	OnSlowItem func()

	mu      sync.Mutex
	byKey   map[localcache.Key]*keyCounts
	shedder shedder
	timer   *time.Timer // calls EnforceLimit when the next orphan beyond the limit is overdue; may be nil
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
	keys       []localcache.Key
	cancel     func()
	began      localcache.Instant
	keptUntil  localcache.Instant
	serial     uint64      // orders the calls by their start
	shedBefore uint64      // shedder.shed when this call began
	ahead      int         // how many other loader calls were running when this call began
	wanted     int         // how many of its keys have readers; at 0 the call may be cancelled
	expiry     *time.Timer // cancels the call at keptUntil if it has no reader; may be nil
	cancelled  bool
	wasOrphan  bool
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

// Begin records a loader call for some distinct keys, until end is called. A result that comes after keptUntil cannot
// be cached, so from then on the call is cancelled if it has no reader. cancel must not block, and may be called at
// once.
func (rc *ReaderCounts) Begin(keys []localcache.Key, keptUntil localcache.Instant, cancel func()) (end func(succeeded bool)) {
	c := &runningCall{keys: keys, cancel: cancel, began: localcache.Now(), keptUntil: keptUntil}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	c.serial, c.ahead, c.shedBefore = rc.shedder.begun, rc.shedder.running, rc.shedder.shed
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
	return func(succeeded bool) {
		if wasSlow := rc.end(c, succeeded); wasSlow {
			rc.OnSlowItem()
		}
	}
}

func (rc *ReaderCounts) end(c *runningCall, succeeded bool) (wasSlow bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range c.keys {
		counts := rc.byKey[key]
		counts.calls = slices.DeleteFunc(counts.calls, func(other *runningCall) bool { return other == c })
		rc.closeIfIdle(key, counts)
	}
	rc.adopt(c)
	rc.shedder.running--
	switch {
	case !succeeded, c.cancelled:
	case rc.shedder.overdue(c): // the call may have waited in a queue, so it must not raise the usual time
		wasSlow = c.wasOrphan && rc.shedder.shed > c.shedBefore
	default:
		rc.shedder.learn(c)
	}
	rc.enforceLimit()
	return wasSlow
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

// adopt takes a loader call off the list of calls without a reader, and stops the timer that would cancel it.
func (rc *ReaderCounts) adopt(c *runningCall) {
	rc.shedder.remove(c)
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
	if rc.timer != nil {
		rc.timer.Stop()
	}
	limit := rc.limit()
	for c := rc.shedder.surplus(limit); c != nil; c = rc.shedder.surplus(limit) {
		if wait := rc.shedder.untilOverdue(c); wait > 0 {
			rc.timer = time.AfterFunc(wait, rc.EnforceLimit)
			return
		}
		rc.adopt(c)
		rc.shedder.shed++
		c.cancelled = true
		c.cancel()
	}
}

// limit returns how many overdue orphans may run. An orphan keeps the only slot until another load waits for it,
// because a slow item could otherwise never reach the cache.
func (rc *ReaderCounts) limit() int {
	if slots := rc.Slots.Max; slots > 1 || slots == 1 && rc.Slots.Queued() > 0 {
		return min(rc.MaxOrphans, slots-1)
	}
	return rc.MaxOrphans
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
	rc.shedder.coupled = rc.shedder.shed > 0
}

// Shed returns how many calls the limit has cancelled.
func (rc *ReaderCounts) Shed() uint64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.shedder.shed
}

// Usual returns how long a loader call takes while the database is healthy. It is 0 until a call has succeeded.
func (rc *ReaderCounts) Usual() time.Duration {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.shedder.usual
}
