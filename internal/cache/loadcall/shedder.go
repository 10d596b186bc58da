package loadcall

import (
	"cmp"
	"slices"
)

// DefaultMaxOrphans is the default of Config.MaxOrphanedLoads. It is half of pgx's smallest default pool.
const DefaultMaxOrphans = 2

// An advice is what the user should know about the limit of orphans. A shedder gives each at most once.
type advice uint8

const (
	noAdvice      advice = iota
	limitMayBeLow        // an orphan has succeeded after others were cancelled, which may also have been only slow
	limitIsOff           // the loader calls share their queries: see shedder.judge
)

// A shedder chooses which orphans to cancel. An orphan is a loader call whose readers have all left. Without a limit,
// orphans fail healthy requests:
//
//  1. The database slows down, or one of its tables is locked.
//  2. Readers time out, but their loads keep their connections, or their places in the pool's queue.
//  3. Each new load waits behind those orphans, so its reader times out too.
//
// The orphans that began first go on, so that slow items still reach the cache.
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
	if c.Background || s.coupled || s.limit > DefaultMaxOrphans {
		return false
	}
	return c.slot.isLate(c.wantedAt) || c.nested.oldest().isLate(c.wantedAt)
}

func (s *shedder) cancel(c *sharedCall) {
	s.shed++
	c.cancelled = true
	c.load.Cancel()
}

// judge records the end of a call, and returns any advice. cancelledFromOutside means that the loader has returned the
// cancellation of an unknown context.
//
// It turns the limit off for good if a cancellation has probably failed this call too:
//
//  1. Loads A and B share one query through a singleflight or a dataloader. The query has the context of A.
//  2. The limit cancels A, which has no reader.
//  3. B fails too, although its reader still waits.
func (s *shedder) judge(c *sharedCall, succeeded, cancelledFromOutside bool) advice {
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
