package inflight

import (
	"container/list"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// A backlog chooses the orphans that would keep a slow source from recovering.
//
// A call is overdue after twice the usual time. The source has fallen behind once several calls in a row have lost their
// readers, and no call has succeeded in time since: in the usual time, or while a reader still waited. Each new call then
// replaces the oldest overdue orphan. So it does while there are many orphans, and later calls overtake them. An item may be
// slow on a healthy source too, so a key loses only one call that way.
//
// Without shedding, all reads of TestOverload/slow-source still fail after the source has recovered.
type backlog struct {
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

	// maxSpared is how many keys a backlog remembers at least.
	maxSpared = 4096
)

// add takes a call that has lost its last reader.
func (b *backlog) add(c *demanded) {
	if !c.counted && c.began >= b.prompt {
		c.counted = true
		b.late++
	}
	if !slices.ContainsFunc(c.keys, b.spares) {
		c.place = b.orphans.PushBack(c)
	}
}

// victim returns the orphan that a new call replaces, or nil.
func (b *backlog) victim() *demanded {
	if b.coupled || b.orphans.Len() == 0 {
		return nil
	}
	c := b.orphans.Front().Value.(*demanded)
	fallenBehind := b.late >= minLate && b.overdue(c)
	overtaken := b.orphans.Len() >= manyOrphans && b.last > 0 && localcache.Now().Sub(c.began) > 2*b.last
	if !fallenBehind && !overtaken {
		return nil
	}
	for _, key := range c.keys {
		b.spare(key)
	}
	return c
}

func (b *backlog) overdue(c *demanded) bool {
	return b.usual > 0 && localcache.Now().Sub(c.began) > 2*b.usual
}

// finished learns from a call that has succeeded.
func (b *backlog) finished(c *demanded) {
	overdue := b.overdue(c)
	if overdue && c.wanted == 0 {
		return
	}
	took := max(localcache.Now().Sub(c.began), time.Nanosecond)
	b.last, b.late = took, 0
	if overdue { // its reader may have waited through a queue, so the usual time must not follow it
		return
	}
	// In a growing queue, each call takes little longer than the last one. The usual time must not follow that.
	mayHaveQueued := c.ahead >= minLate && b.orphans.Len() >= minLate
	if !mayHaveQueued || b.usual == 0 {
		b.learn(c, took)
	}
	b.prompt = c.began
	for _, key := range c.keys {
		delete(b.spared, key)
		delete(b.sparedBefore, key)
	}
}

// learn adapts the usual time. Overlapping calls lower it only once, because they may have joined one query late.
func (b *backlog) learn(c *demanded, took time.Duration) {
	if c.began >= b.lowered {
		b.usual -= b.usual / decay
		b.lowered = c.began.Add(took)
	}
	b.usual = max(b.usual, took)
}

func (b *backlog) spares(key localcache.Key) bool { return b.spared[key] || b.sparedBefore[key] }

func (b *backlog) spare(key localcache.Key) {
	if len(b.spared) >= maxSpared {
		b.spared, b.sparedBefore = nil, b.spared
	}
	lists.Put(&b.spared, key, true)
}
