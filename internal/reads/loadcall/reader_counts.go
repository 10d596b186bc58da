package loadcall

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// ReaderCounts counts the readers that wait for each key of a cache. A loader call whose readers have all left is an
// orphan. An orphan normally goes on, because later readers can use its result. ReaderCounts cancels it in three cases:
//
//   - The result could not be cached.
//   - There are too many orphans: see shedder.
//   - It has got its slot too late, and other loads need that slot: see shedder.isHopeless.
//
// It also reports the readers to the queue of slots, whose order depends on them: see ticket_readers.go.
type ReaderCounts struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*keyCounts
	shedder shedder
}

// A keyCounts has the readers and the loader calls of one key.
type keyCounts struct {
	waiting int // readers whose read has not returned
	leaving int // readers that have returned, and still want the load: see LeaveAfter
	calls   []*sharedCall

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
// until the deadline of ctx. The reader gives up then, if its load has no other reader: see removeLeaving.
func (rc *ReaderCounts) LeaveAfter(ctx context.Context, while time.Duration, keys ...localcache.Key) {
	if ctx.Err() != nil { // the answer came too late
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

// Wanted reports whether a reader of a key is waiting, or is within the time of its LeaveAfter.
func (rc *ReaderCounts) Wanted(key localcache.Key) bool {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.byKey[key].wanted()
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
				rc.shedder.unlist(c)
			case was && !is:
				c.wanted--
				rc.shedder.orphanIfUnwanted(c)
			}
		}
		rc.closeIfIdle(key, counts)
	}
	rc.shedder.enforceLimit()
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

// begin lets the readers of a call decide whether it goes on. It may already cancel the call. Pass the result to end.
func (rc *ReaderCounts) begin(call *Call, w *watch, slot *Ticket, audience Audience) *sharedCall {
	if audience.Keys == nil {
		return nil
	}
	c := &sharedCall{Audience: audience, nested: &call.nested, watch: w, slot: slot}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.shedder.begin(c)
	for _, key := range c.Keys {
		counts := rc.open(key)
		counts.calls = append(counts.calls, c)
		c.nested.raise(rankOf(counts.waiting))
		if counts.wanted() {
			c.wanted++
		}
	}
	rc.shedder.orphanIfUnwanted(c)
	rc.shedder.enforceLimit()
	return c
}

// end records that a call has returned. It does nothing for nil. For the other parameters, see shedder.end.
func (rc *ReaderCounts) end(c *sharedCall, succeeded, cancelledFromOutside bool) advice {
	if c == nil {
		return noAdvice
	}
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range c.Keys {
		counts := rc.byKey[key]
		counts.calls = slices.DeleteFunc(counts.calls, func(other *sharedCall) bool { return other == c })
		rc.closeIfIdle(key, counts)
	}
	return rc.shedder.end(c, succeeded, cancelledFromOutside)
}

// Shed returns how many orphans were cancelled as hopeless, or because of the limit.
func (rc *ReaderCounts) Shed() uint64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.shedder.shed
}
