package inflight

import (
	"container/list"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A shedder chooses the orphans that would keep a slow source from recovering.
//
// A call is overdue after twice the usual time. The source has fallen behind once several calls in a row have lost their
// readers, and no call has succeeded in time since: in the usual time, or while a reader still waited. Each new call then
// replaces the oldest overdue orphan. So it does while there are many orphans, and later calls overtake them. An item may be
// slow on a healthy source too, so a key loses only one call that way.
//
// Without shedding, all reads of TestOverload/slow-source still fail after the source has recovered.
type shedder struct {
	orphans list.List // of *demanded that may be cancelled, oldest first
	running int       // the number of calls between Begin and end

	usual   time.Duration      // the longest of the recent calls that were not overdue and met no backlog; 0 before the first
	lowered localcache.Instant // when usual last decayed
	last    time.Duration      // of the last call that succeeded in time
	prompt  localcache.Instant // when the last successful call began that was not overdue
	late    int                // calls that began later, and have become orphans since the last success in time

	// coupled means that the calls share their queries, so that cancelling one fails others.
	coupled bool

	// spared has the keys whose calls were cancelled. When it is full, it replaces sparedBefore.
	spared, sparedBefore map[localcache.Key]bool
}

const (
	// minLate is how many calls in a row show that the source has fallen behind. The default pool of pgx has as few as
	// four connections.
	minLate = 4

	// manyOrphans show a backlog although some calls are fast. The pool of database/sql serves its queue at random.
	manyOrphans = 32

	// decay is the part of the usual time that a faster call takes off. So one fast call makes no other overdue.
	decay = 8

	// maxSpared is how many keys a shedder remembers at least.
	maxSpared = 4096
)

// add takes a call that has lost its last reader.
func (s *shedder) add(c *runningCall) {
	if !c.counted && c.began >= s.prompt {
		c.counted = true
		s.late++
	}
	if !slices.ContainsFunc(c.keys, s.spares) {
		c.place = s.orphans.PushBack(c)
	}
}

// victim returns the orphan that a new call replaces, or nil.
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

// finished learns from a call that has succeeded.
func (s *shedder) finished(c *runningCall) {
	overdue := s.overdue(c)
	if overdue && c.wanted == 0 {
		return
	}
	took := max(localcache.Now().Sub(c.began), time.Nanosecond)
	s.last, s.late = took, 0
	if overdue { // its reader may have waited through a queue, so the usual time must not follow it
		return
	}
	// In a growing queue, each call takes little longer than the last one. The usual time must not follow that.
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

// learn adapts the usual time. Overlapping calls lower it only once, because they may have joined one query late.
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
