package loadcall

import (
	"cmp"
	"slices"
)

// DefaultMaxOrphans is the default of Config.MaxOrphanedLoads. It is half of pgx's smallest default pool.
const DefaultMaxOrphans = 2

// An Advisor tells the user about the limit of orphans. Each method is called at most once.
type Advisor interface {
	// LimitMayBeLow means that an orphan has succeeded after others were cancelled. Those may also have been only slow.
	LimitMayBeLow()
	// LimitIsOff means that the loader calls share their queries: see shedder.judge.
	LimitIsOff()
}

// A shedder chooses which orphans to cancel. An orphan is a loader call whose readers have all left. Without a limit,
// orphans fail healthy requests:
//
//  1. The database slows down, or one of its tables is locked.
//  2. Readers time out, but their loads keep their connections, or their places in the pool's queue.
//  3. Each new load waits behind those orphans, so its reader times out too.
//
// The orphans that began first go on, so that slow items still reach the cache.
type shedder struct {
	limit   int      // how many orphans may run
	slots   *Limiter // orphans leave one of its slots free
	advisor Advisor

	orphans  []*CountedCall // in the order in which they began
	begun    uint64         // how many loader calls have begun
	shed     uint64         // how many orphans were cancelled
	exceeded bool           // an orphan was cancelled because of the limit, and not as hopeless
	coupled  bool           // the loader calls share their queries, so the limit is off
	advised  bool           // Advisor.LimitMayBeLow was called
}

// find returns the place of a call among the orphans.
func (s *shedder) find(c *CountedCall) (index int, found bool) {
	return slices.BinarySearchFunc(s.orphans, c, func(a, b *CountedCall) int { return cmp.Compare(a.serial, b.serial) })
}

// surplus returns the oldest orphan beyond the limit, or nil.
func (s *shedder) surplus() *CountedCall {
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
func (s *shedder) isHopeless(c *CountedCall) bool {
	if c.Background || s.coupled || s.limit > DefaultMaxOrphans {
		return false
	}
	return c.Slot.isLate(c.wantedAt) || c.Call.nested.oldest().isLate(c.wantedAt)
}

func (s *shedder) cancel(c *CountedCall) {
	s.shed++
	c.cancelled = true
	c.Cancel()
}

// judge records the end of a call, and returns a method of the Advisor to call, or nil.
//
// It turns the limit off for good if a cancellation has probably failed this call too:
//
//  1. Loads A and B share one query through a singleflight or a dataloader. The query has the context of A.
//  2. The limit cancels A, which has no reader.
//  3. B fails too, although its reader still waits.
func (s *shedder) judge(c *CountedCall, ending Ending) (advise func()) {
	metCancellation := s.shed > c.shedBefore
	wasOnlySlow := ending.Succeeded && c.wasOrphan && !c.cancelled
	switch {
	case s.coupled:
	case ending.CancelledFromOutside && metCancellation:
		s.coupled = true
		return s.advisor.LimitIsOff
	case wasOnlySlow && s.exceeded && !s.advised:
		s.advised = true
		return s.advisor.LimitMayBeLow
	}
	return nil
}
