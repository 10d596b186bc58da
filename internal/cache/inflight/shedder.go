package inflight

import (
	"cmp"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// DefaultMaxOrphans is the default of Config.MaxOrphanedLoads. It leaves half of the smallest usual pool free.
const DefaultMaxOrphans = minPool / 2

// A shedder chooses which orphans to cancel. An orphan is a loader call whose readers have all left. Without a limit,
// orphans fail healthy requests:
//
//  1. The database slows down, or one of its tables is locked.
//  2. Readers time out, but their loads keep their connections, or their places in the pool's queue.
//  3. Each new load waits behind those orphans, so its reader times out too.
//
// A call is overdue after twice the usual time. Only a limited number of orphans may be overdue. The orphans that began
// first go on, so that slow items still reach the cache.
type shedder struct {
	limit   int            // how many orphans may be overdue
	slots   *Limiter       // overdue orphans leave one of its slots free
	timer   *time.Timer    // fires when the next orphan beyond the limit is overdue; may be nil
	orphans []*runningCall // in the order in which they began
	running int            // how many loader calls are running
	begun   uint64         // how many loader calls have begun

	LoadStats
	lowered localcache.Instant // when a call last lowered Usual

	// coupled turns the limit off. The loader calls share their queries, so cancelling one call fails others.
	coupled bool
	advised bool // see End
}

// LoadStats describe the loader calls of a cache. The durations are 0 before the first success.
type LoadStats struct {
	// Usual is how long a loader call takes on a healthy database. It is the longest of the recent calls that were
	// neither overdue nor likely to have queued.
	Usual  time.Duration
	Latest time.Duration // of the last call that has succeeded, overdue or not
	Shed   uint64        // how many orphans the limit has cancelled
}

const (
	// minPool is how many loads can occupy a whole connection pool. The default pool of pgx may be that small.
	minPool = 4

	// decay limits how fast the usual load time falls: by an eighth for each faster load. So one fast load does not
	// make the others look overdue.
	decay = 8
)

// find returns the place of a call among the orphans.
func (s *shedder) find(c *runningCall) (index int, found bool) {
	return slices.BinarySearchFunc(s.orphans, c, func(a, b *runningCall) int { return cmp.Compare(a.serial, b.serial) })
}

// surplus returns the oldest orphan beyond the limit, or nil. It must be cancelled once it is overdue, because the
// older orphans are then overdue too.
func (s *shedder) surplus() *runningCall {
	limit, slots := s.limit, s.slots
	// An orphan keeps an only slot until another load waits for it, or a slow item could never reach the cache.
	if slots.Max > 1 || slots.Max == 1 && slots.Queued() > 0 {
		limit = min(limit, slots.Max-1)
	}
	if s.coupled || s.Usual == 0 || len(s.orphans) <= limit {
		return nil
	}
	return s.orphans[limit]
}

// untilOverdue returns the time until a call is overdue, which is 0 or less if it is. The usual time must be known.
func (s *shedder) untilOverdue(c *runningCall) time.Duration {
	return c.began.Add(2*s.Usual + time.Nanosecond).Sub(localcache.Now())
}

// succeeded adapts the usual time to a successful call. For advise, see End.
func (s *shedder) succeeded(c *runningCall) (advise bool) {
	s.Latest = max(localcache.Now().Sub(c.began), time.Nanosecond)
	// An overdue call may have waited in a queue, so it must not raise the usual time.
	if s.Usual > 0 && s.untilOverdue(c) <= 0 {
		advise = c.wasOrphan && s.Shed > 0 && !s.advised
		s.advised = s.advised || advise
		return advise
	}
	// In a growing queue, each call takes only a little longer than the previous call. If the usual time followed these
	// calls, no call would ever be overdue.
	mayHaveQueued := c.ahead >= minPool && len(s.orphans) >= minPool
	if mayHaveQueued && s.Usual > 0 {
		return false
	}
	// Overlapping calls lower the usual time only once. They may all have joined one shared query just before its end,
	// and so look fast.
	if c.began >= s.lowered {
		s.Usual -= s.Usual / decay
		s.lowered = c.began.Add(s.Latest)
	}
	s.Usual = max(s.Usual, s.Latest)
	return false
}
