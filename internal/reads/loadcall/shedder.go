package loadcall

import (
	"cmp"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// DefaultMaxOrphans is the default of Config.MaxOrphanedLoads. It is half of pgx's smallest default pool.
const DefaultMaxOrphans = 2

// An Audience says who wants the results of a call that readers share.
type Audience struct {
	Keys       []localcache.Key   // whose readers wait for the call; distinct
	KeptUntil  localcache.Instant // a later result cannot be cached, so the call then needs a reader
	Background bool               // the limit of orphans neither counts nor cancels the call
}

// A sharedCall is a running call with an Audience. It is no part of Call, because an ended Call stays reachable, and
// must not keep its request alive.
type sharedCall struct {
	Audience
	nested *nestedTickets // of the Call
	watch  *watch
	slot   *Ticket // nil if the call needs none

	wantedAt   localcache.Instant // when the call queued for its slot, or else began
	serial     uint64             // orders the calls by their start
	shedBefore uint64             // shedder.shed when the call began
	wanted     int                // how many of its keys have readers; at 0 the call may be cancelled
	expiry     *time.Timer        // cancels the call at KeptUntil if it has no reader; may be nil
	cancelled  bool
	wasOrphan  bool
}

// An advice is what the user should know about the limit of orphans. A shedder gives each at most once.
type advice uint8

const (
	noAdvice      advice = iota
	limitMayBeLow        // an orphan has succeeded after others were cancelled, which may also have been only slow
	limitIsOff           // the loader calls share their queries: see shedder.end
)

// A shedder chooses which orphans to cancel. An orphan is a loader call whose readers have all left. Without a limit,
// orphans fail healthy requests:
//
//  1. The database slows down, or one of its tables is locked.
//  2. Readers time out, but their loads keep their connections, or their places in the pool's queue.
//  3. Each new load waits behind those orphans, so its reader times out too.
//
// The orphans that began first go on, so that slow items still reach the cache. Those that hang keep their places until
// LoadTimeout. A shedder does not know the readers on other nodes, so one of them may have to load the item again.
//
// ReaderCounts.mu guards a shedder.
type shedder struct {
	limit int      // how many orphans may run
	slots *Limiter // orphans leave one of its slots free

	orphans  []*sharedCall // in the order in which they began
	begun    uint64        // how many loader calls have begun
	shed     uint64        // how many orphans were cancelled
	exceeded bool          // an orphan was cancelled because of the limit, and not as hopeless
	coupled  bool          // the loader calls share their queries, so the limit is off
	advised  bool          // limitMayBeLow was given
}

// begin records the start of a call.
func (s *shedder) begin(c *sharedCall) {
	c.serial, c.shedBefore, c.wantedAt = s.begun, s.shed, localcache.Now()
	s.begun++
	if c.slot.Waited() {
		c.wantedAt = c.slot.queuedAt
	}
}

// orphanIfUnwanted cancels a call without a reader, or lists it as an orphan.
func (s *shedder) orphanIfUnwanted(c *sharedCall) {
	if c.wanted > 0 || c.cancelled {
		return
	}
	now := localcache.Now()
	if now >= c.KeptUntil {
		c.cancelled = true
		c.watch.cancel()
		return
	}
	if s.isHopeless(c) {
		s.cancel(c)
		return
	}
	if c.KeptUntil != localcache.Never {
		c.expiry = time.AfterFunc(c.KeptUntil.Sub(now), c.watch.cancel)
	}
	if c.Background {
		return
	}
	i, _ := s.find(c)
	s.orphans = slices.Insert(s.orphans, i, c)
	c.wasOrphan = true
}

// unlist takes a loader call off the list of calls without a reader, and stops the timer that would cancel it.
func (s *shedder) unlist(c *sharedCall) {
	if i, found := s.find(c); found {
		s.orphans = slices.Delete(s.orphans, i, i+1)
	}
	if c.expiry != nil {
		c.expiry.Stop()
	}
}

// enforceLimit cancels the orphans beyond the limit.
func (s *shedder) enforceLimit() {
	for c := s.surplus(); c != nil; c = s.surplus() {
		s.unlist(c)
		s.cancel(c)
		s.exceeded = true
	}
}

// find returns the place of a call among the orphans.
func (s *shedder) find(c *sharedCall) (index int, found bool) {
	return slices.BinarySearchFunc(s.orphans, c, func(a, b *sharedCall) int { return cmp.Compare(a.serial, b.serial) })
}

// surplus returns the oldest orphan beyond the limit, or nil.
func (s *shedder) surplus() *sharedCall {
	limit, slots := s.limit, s.slots
	// An orphan keeps an only slot until another load waits for it, or a slow item could never reach the cache.
	if slots.Max > 1 || slots.Max == 1 && slots.Queued() > 0 {
		limit = min(limit, slots.Max-1)
	}
	if s.coupled || len(s.orphans) <= limit {
		return nil
	}
	return s.orphans[limit]
}

// isHopeless reports whether a call must end with its last reader, because it has spent most of its time waiting for a
// slot, and other loads still wait. Orphans exist for slow items, but this call was only late. In an overload, such
// orphans would always hold some slots.
//
// A user who has raised the limit has said that loads outlast their readers, so no call is hopeless then.
func (s *shedder) isHopeless(c *sharedCall) bool {
	limitIsRaised := s.limit > DefaultMaxOrphans
	if c.Background || s.coupled || limitIsRaised {
		return false
	}
	return c.slot.isLate(c.wantedAt) || c.nested.oldest().isLate(c.wantedAt)
}

func (s *shedder) cancel(c *sharedCall) {
	s.shed++
	c.cancelled = true
	c.watch.cancel()
}

// end records the end of a call, and returns any advice. cancelledFromOutside means that the loader has returned the
// cancellation of an unknown context.
//
// It turns the limit off for good if a cancellation has probably failed this call too:
//
//  1. Loads A and B share one query through a singleflight or a dataloader. The query has the context of A.
//  2. The limit cancels A, which has no reader.
//  3. B fails too, although its reader still waits.
func (s *shedder) end(c *sharedCall, succeeded, cancelledFromOutside bool) advice {
	s.unlist(c)
	metCancellation := s.shed > c.shedBefore
	wasOnlySlow := succeeded && c.wasOrphan && !c.cancelled
	switch {
	case s.coupled:
	case cancelledFromOutside && metCancellation:
		s.coupled = true
		return limitIsOff
	case wasOnlySlow && s.exceeded && !s.advised:
		s.advised = true
		return limitMayBeLow
	}
	return noAdvice
}
