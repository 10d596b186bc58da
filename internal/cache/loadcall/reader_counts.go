package loadcall

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// ReaderCounts counts the readers that wait for each key of a cache. A loader call whose readers have all left is an
// orphan. An orphan normally goes on, because later readers can use its result. ReaderCounts cancels it in three cases:
//
//   - The result could not be cached.
//   - There are too many orphans: see shedder.
//   - It has got its slot too late, and other loads need that slot: see shedder.isHopeless.
type ReaderCounts struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*keyCounts
	shedder shedder
}

// Init sets the limit of orphans, and the slots of which they must leave one free. Call it before any other method.
func (rc *ReaderCounts) Init(maxOrphans int, slots *Limiter, advisor Advisor) {
	rc.shedder = shedder{limit: maxOrphans, slots: slots, advisor: advisor}
}

// A keyCounts has the readers and the loader calls of one key.
type keyCounts struct {
	waiting int // readers whose read has not returned
	leaving int // readers that have returned, and still want the load: see LeaveAfter
	calls   []*CountedCall

	ticket   *Ticket       // see Ticket.Follow; may be nil
	deserted chan struct{} // see Deserted; may be nil
}

func (counts *keyCounts) wanted() bool { return counts != nil && counts.waiting+counts.leaving > 0 }

func (counts *keyCounts) addWaiting() {
	counts.waiting++
	counts.raiseTickets()
}

func (counts *keyCounts) removeWaiting() {
	counts.waiting--
	if counts.waiting == 0 && counts.deserted != nil {
		close(counts.deserted)
		counts.deserted = nil
	}
}

// removeLeaving tells the queue if the load has outlasted all its readers. In the order of arrival, each load could
// otherwise start just too late to finish.
func (counts *keyCounts) removeLeaving() {
	counts.leaving--
	if !counts.wanted() {
		counts.lose()
	}
}

// A CountedCall is a loader call between Begin and End.
type CountedCall struct {
	Call       *Call
	Slot       *Ticket            // nil if the call needs none
	Keys       []localcache.Key   // distinct
	Cancel     func()             // must not block; Begin may already call it
	KeptUntil  localcache.Instant // a later result cannot be cached, so the call then needs a reader
	Background bool               // the limit of orphans neither counts nor cancels the call

	wantedAt   localcache.Instant // when the call queued for its slot, or else began
	serial     uint64             // orders the calls by their start
	shedBefore uint64             // shedder.shed when the call began
	wanted     int                // how many of its keys have readers; at 0 the call may be cancelled
	expiry     *time.Timer        // cancels the call at KeptUntil if it has no reader; may be nil
	cancelled  bool
	wasOrphan  bool
}

// Join counts a reader that waits for some keys. The reader must call Leave or LeaveAfter.
func (rc *ReaderCounts) Join(keys ...localcache.Key) {
	rc.change(keys, (*keyCounts).addWaiting)
}

// MinPatience is the shortest time for which the rules of loads assume that a reader wants its item.
const MinPatience = 500 * time.Millisecond

// Leave removes a waiting reader, whose read has the given context and start. A cancelled reader counts for MinPatience
// from that start. Otherwise one client's disconnect could cancel a healthy load for which other nodes wait. A nested
// reader leaves at once, because the outermost reader has already had that time. So does any reader while slots
// are scarce, because its load would keep one from a reader that still waits.
func (rc *ReaderCounts) Leave(ctx context.Context, began localcache.Instant, keys ...localcache.Key) {
	var stay time.Duration
	if ctx.Err() != nil {
		slotsAreScarce := rc.giveUp(keys)
		if errors.Is(ctx.Err(), context.Canceled) && CallOf(ctx) == nil && !slotsAreScarce {
			stay = MinPatience - localcache.Now().Sub(began)
		}
	}
	rc.leave(ctx, stay, keys)
}

// LeaveAfter removes a reader that has stopped waiting, but protects its loads from cancellation for a while, at most
// until the deadline of ctx. Unless ctx has ended already, the reader gives up only if its load has no other reader then.
func (rc *ReaderCounts) LeaveAfter(ctx context.Context, while time.Duration, keys ...localcache.Key) {
	if ctx.Err() != nil {
		rc.giveUp(keys)
	}
	rc.leave(ctx, while, keys)
}

func (rc *ReaderCounts) leave(ctx context.Context, while time.Duration, keys []localcache.Key) {
	if deadline, ok := ctx.Deadline(); ok {
		while = min(while, time.Until(deadline))
	}
	if while <= 0 {
		rc.change(keys, (*keyCounts).removeWaiting)
		return
	}
	rc.change(keys, func(counts *keyCounts) {
		counts.removeWaiting()
		counts.leaving++
	})
	time.AfterFunc(while, func() { rc.change(keys, (*keyCounts).removeLeaving) })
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

// Deserted returns a channel that is closed when the last waiting reader of a key leaves, or nil if no reader waits.
func (rc *ReaderCounts) Deserted(key localcache.Key) <-chan struct{} {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	counts := rc.byKey[key]
	if counts == nil || counts.waiting == 0 {
		return nil
	}
	if counts.deserted == nil {
		counts.deserted = make(chan struct{})
	}
	return counts.deserted
}

// keptKeys is the largest batch after which an idle map is kept.
const keptKeys = 128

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
	if len(rc.byKey) == 0 && len(keys) > keptKeys {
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
	if !counts.wanted() && len(counts.calls) == 0 && counts.ticket == nil {
		delete(rc.byKey, key)
	}
}

// Begin records a loader call. The caller must call End when the loader has returned.
func (rc *ReaderCounts) Begin(c *CountedCall) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	c.serial, c.shedBefore = rc.shedder.begun, rc.shedder.shed
	rc.shedder.begun++
	c.wantedAt = localcache.Now()
	if c.Slot.Waited() {
		c.wantedAt = c.Slot.queuedAt
	}
	for _, key := range c.Keys {
		counts := rc.open(key)
		counts.calls = append(counts.calls, c)
		c.Call.nested.raise(rankOf(counts.waiting))
		if counts.wanted() {
			c.wanted++
		}
	}
	rc.orphanIfUnwanted(c)
	rc.enforceLimit()
}

// An Ending says how a loader call has ended.
type Ending struct {
	Succeeded            bool
	CancelledFromOutside bool // the loader has returned the cancellation of an unknown context
}

// End records the end of a loader call. It does nothing for nil.
func (rc *ReaderCounts) End(c *CountedCall, ending Ending) {
	if c == nil {
		return
	}
	if advise := rc.end(c, ending); advise != nil {
		advise() // without the lock, because it calls the user's logger
	}
}

func (rc *ReaderCounts) end(c *CountedCall, ending Ending) (advise func()) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range c.Keys {
		counts := rc.byKey[key]
		counts.calls = slices.DeleteFunc(counts.calls, func(other *CountedCall) bool { return other == c })
		rc.closeIfIdle(key, counts)
	}
	rc.adopt(c)
	return rc.shedder.judge(c, ending)
}

func (rc *ReaderCounts) orphanIfUnwanted(c *CountedCall) {
	if c.wanted > 0 || c.cancelled {
		return
	}
	now := localcache.Now()
	if now >= c.KeptUntil {
		c.cancelled = true
		c.Cancel()
		return
	}
	if rc.shedder.isHopeless(c) {
		rc.shedder.cancel(c)
		return
	}
	if c.KeptUntil != localcache.Never {
		c.expiry = time.AfterFunc(c.KeptUntil.Sub(now), c.Cancel)
	}
	if c.Background {
		return
	}
	i, _ := rc.shedder.find(c)
	rc.shedder.orphans = slices.Insert(rc.shedder.orphans, i, c)
	c.wasOrphan = true
}

// adopt takes a loader call off the list of calls without a reader, and stops the timer that would cancel it.
func (rc *ReaderCounts) adopt(c *CountedCall) {
	if i, found := rc.shedder.find(c); found {
		rc.shedder.orphans = slices.Delete(rc.shedder.orphans, i, i+1)
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

// EnforceLimit cancels the orphans beyond the limit. Call it when a load begins to wait for a slot.
func (rc *ReaderCounts) EnforceLimit() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.enforceLimit()
}

func (rc *ReaderCounts) enforceLimit() {
	for c := rc.shedder.surplus(); c != nil; c = rc.shedder.surplus() {
		rc.adopt(c)
		rc.shedder.cancel(c)
		rc.shedder.exceeded = true
	}
}

// Shed returns how many orphans were cancelled as hopeless, or because of the limit.
func (rc *ReaderCounts) Shed() uint64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.shedder.shed
}
