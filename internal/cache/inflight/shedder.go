package inflight

import (
	"container/list"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A shedder chooses which orphans to cancel, so that a slow database can recover. An orphan is a loader call whose
// readers have all left. Without load shedding, an overload sustains itself:
//
//  1. The database slows down, and queries queue for its connections.
//  2. Readers time out, but their loads stay in the queue.
//  3. Each new load waits behind those orphans, so its reader times out too.
//
// In TestOverload/slow-source, all 560 reads after the slowdown fail without load shedding, and none with it.
//
// A call is overdue after twice the usual time. A call succeeds in time if it is not overdue, or if a reader still
// waits. Each new call cancels the oldest orphan in two cases:
//
//   - That orphan is overdue, and minLate calls have become orphans since the last success in time.
//   - There are at least manyOrphans, and the oldest has taken twice as long as the last success in time.
//
// An item may be slow on a healthy database too, so the next load of a cancelled key is spared.
type shedder struct {
	orphans list.List // of *runningCall: the orphans that may be cancelled, oldest first
	running int       // how many loader calls are running

	// usual is how long a loader call takes on a healthy database, or 0 before the first success. It is the longest of
	// the recent calls that were neither overdue nor likely to have queued.
	usual   time.Duration
	lowered localcache.Instant // when a call last lowered usual: see learn
	last    time.Duration      // the duration of the last call that succeeded while not overdue, or still awaited
	prompt  localcache.Instant // the start of the last call that succeeded before it was overdue
	late    int                // calls begun since prompt that have lost their readers; setting last resets it

	// coupled turns load shedding off. The loader calls share their queries, so cancelling one call fails others.
	coupled bool

	// spared has the keys whose last load was cancelled, and whose next load may therefore finish. At maxSpared keys,
	// it replaces sparedBefore and starts empty.
	spared, sparedBefore map[localcache.Key]bool
}

const (
	// minLate is how many loads in a row must lose their readers before the database counts as overloaded. Four loads
	// can occupy a whole connection pool, because the default pool of pgx has as few as four connections.
	minLate = 4

	// manyOrphans is how many loads without a reader show an overload, even if some loads are still fast. The pool of
	// database/sql serves its queue in random order, so a few loads are fast behind any queue.
	manyOrphans = 32

	// decay limits how fast the usual load time falls: by an eighth for each faster load. So one fast load does not
	// make the others look overdue.
	decay = 8

	// maxSpared is the size of each of the two sets in which a shedder remembers the keys whose loads it has cancelled.
	maxSpared = 4096
)

// add records a loader call that has lost its last reader. The call may be cancelled later, unless the previous load of
// one of its keys was cancelled too.
func (s *shedder) add(c *runningCall) {
	if !c.counted && c.began >= s.prompt {
		c.counted = true
		s.late++
	}
	if !slices.ContainsFunc(c.keys, s.spares) {
		c.place = s.orphans.PushBack(c)
	}
}

// victim returns the load without a reader that must be cancelled to make room for a new load, or nil.
func (s *shedder) victim() *runningCall {
	if s.coupled || s.orphans.Len() == 0 {
		return nil
	}
	c := s.orphans.Front().Value.(*runningCall)
	fallenBehind := s.late >= minLate && s.overdue(c)
	overtaken := s.orphans.Len() >= manyOrphans && s.last > 0 && localcache.Now().Sub(c.began) > 2*s.last
	if !fallenBehind && !overtaken {
		return nil
	}
	for _, key := range c.keys {
		s.spare(key)
	}
	return c
}

func (s *shedder) overdue(c *runningCall) bool {
	return s.usual > 0 && localcache.Now().Sub(c.began) > 2*s.usual
}

// finished updates the estimate of the database's health after a loader call has succeeded.
func (s *shedder) finished(c *runningCall) {
	overdue := s.overdue(c)
	if overdue && c.wanted == 0 {
		return
	}
	took := max(localcache.Now().Sub(c.began), time.Nanosecond)
	s.last, s.late = took, 0
	if overdue { // the call may have waited in a queue, so its duration must not raise the usual time
		return
	}
	// In a growing queue, each call takes only a little longer than the previous call. If the usual time followed these
	// calls, no call would ever be overdue.
	mayHaveQueued := c.ahead >= minLate && s.orphans.Len() >= minLate
	if !mayHaveQueued || s.usual == 0 {
		s.learn(c, took)
	}
	s.prompt = c.began
	for _, key := range c.keys {
		delete(s.spared, key)
		delete(s.sparedBefore, key)
	}
}

// learn adapts the usual load time to a call's duration. Overlapping calls lower it only once: they may all have joined
// one shared query just before its end, and so look fast.
func (s *shedder) learn(c *runningCall, took time.Duration) {
	if c.began >= s.lowered {
		s.usual -= s.usual / decay
		s.lowered = c.began.Add(took)
	}
	s.usual = max(s.usual, took)
}

func (s *shedder) spares(key localcache.Key) bool { return s.spared[key] || s.sparedBefore[key] }

func (s *shedder) spare(key localcache.Key) {
	if len(s.spared) >= maxSpared {
		s.spared, s.sparedBefore = nil, s.spared
	}
	lists.Put(&s.spared, key, true)
}
