package postgres

import (
	"cmp"
	"slices"
	"time"
)

const (
	// recentIDs is how many of a queue's newest row IDs every poll reads again. Most transactions that commit out of ID
	// order fall within that range.
	recentIDs = 256

	// checkPause is how long a cursor waits before it checks again for open transactions and locked rows. Reading
	// pg_locks is not free.
	checkPause = 100 * time.Millisecond

	// auditPause is how often the polling relay rereads the whole queue. That finds rows whose IDs the sequence did not
	// hand out in order.
	auditPause = 5 * time.Minute
)

// A span is a range of row IDs: those above after, up to and including last.
type span struct{ after, last int64 }

func (s span) isEmpty() bool { return s.after >= s.last }

// with returns the shortest span that includes both.
func (s span) with(other span) span {
	switch {
	case s.isEmpty():
		return other
	case other.isEmpty():
		return s
	}
	return span{min(s.after, other.after), max(s.last, other.last)}
}

// spanOf returns the shortest span that includes some ascending IDs.
func spanOf(ids []int64) span {
	if len(ids) == 0 {
		return span{}
	}
	return span{ids[0] - 1, ids[len(ids)-1]}
}

// A writer is an open transaction that may have added rows to a queue.
type writer struct {
	Name     string
	Prepared bool
}

// A cursor tracks which IDs of a queue may still have a row, so that a relay does not scan the IDs of delivered rows
// again.
//
// A transaction gets its IDs before it commits, so a row can appear below IDs that were already read. The cursor
// therefore keeps this invariant for every present or future row. The row's ID is above checked, or in due, locked,
// postponed or failed, or the row belongs to one of the writers.
type cursor struct {
	incarnation int64            // changes after a crash, promotion or restore: see the table incarnations
	checked     int64            // the queue's last ID at the last check; every poll reads the IDs above it
	writers     map[string]int64 // transactions open at the last check, each with an ID below all its rows
	due         spans            // IDs that the relay has yet to read
	locked      []span           // rows that another transaction had locked; due again at the next check
	postponed   span             // rows that wait for earlier rows (see order.go); due once no lower ID is due
	failed      failures
	hidden      map[int64]bool // recent rows that polls skip, because they have failed or are postponed
	floors      floors         // how far down the earlier rows of a transaction can lie
	unsifted    spans          // IDs that the relay has yet to search for small transactions: see sift.go

	checkedAt, auditedAt time.Time
}

// needsCheck reports whether the caller must list the open transactions and call check. last is the queue's last ID.
// needsCheck resets the cursor if the IDs may have gone back, as after a restore.
func (c *cursor) needsCheck(incarnation, last int64) bool {
	if incarnation != c.incarnation || last < c.checked {
		*c = cursor{incarnation: incarnation, auditedAt: time.Now()}
	}
	waits := len(c.writers)+len(c.locked) > 0 || !c.postponed.isEmpty()
	return last-c.checked > recentIDs || waits && time.Since(c.checkedAt) >= checkPause
}

// check marks as due for reading the IDs since the last check, and the IDs that transactions which have ended since may
// have used. last is the queue's last ID, and open lists the open transactions. The caller must read last before open,
// or it could miss a transaction that starts in between.
func (c *cursor) check(last int64, open []writer) {
	if len(c.due.list) == 0 || c.due.list[0].after >= c.postponed.after {
		c.due.add(c.postponed)
		c.postponed = span{}
	}
	lowest := c.checked
	for _, after := range c.writers {
		lowest = min(lowest, after)
	}
	// lowest comes from the previous check. open would not do: it lacks a transaction that has added a row above last,
	// and has committed before open was read.
	c.floors.add(floor{above: last, lowest: lowest})
	writers := make(map[string]int64, len(open))
	for _, w := range open {
		switch after, known := c.writers[w.Name]; {
		case known:
			writers[w.Name] = after
		case w.Prepared: // PREPARE TRANSACTION renames a transaction, so assume that it is the oldest known one
			writers[w.Name] = lowest
		default:
			writers[w.Name] = c.checked
		}
	}
	ended := span{c.checked, c.checked}
	for name, after := range c.writers {
		if _, isOpen := writers[name]; !isOpen {
			ended.after = min(ended.after, after)
		}
	}
	for _, s := range append(c.locked, ended, span{c.checked, last}) {
		c.due.add(s)
	}
	c.unsifted.add(span{ended.after, last})
	c.checked, c.writers, c.locked, c.checkedAt = last, writers, nil, time.Now()
}

// postpone sets IDs aside until the lower IDs have been read. early lists rows that were delivered out of order, and
// must be delivered again.
func (c *cursor) postpone(s span, early []int64) {
	c.postponed = c.postponed.with(s).with(spanOf(early))
	for _, id := range early {
		c.hidden[id] = true
	}
}

// fail marks a row for a later retry, and hides it from polls.
func (c *cursor) fail(id int64) {
	c.failed.add(id)
	c.hidden[id] = true
}

// hide removes the failed and postponed rows from a queue's newest IDs, so that a poll does not take them again. It
// forgets the hidden IDs that are no longer among the newest.
func (c *cursor) hide(recent []int64) []int64 {
	known := c.hidden
	c.hidden = map[int64]bool{}
	return slices.DeleteFunc(recent, func(id int64) bool {
		if known[id] {
			c.hidden[id] = true
		}
		return known[id]
	})
}

// backlog returns the IDs up to last that may have a committed row, apart from failed rows. waiting replaces c.due,
// which the current transaction has advanced. open lists the writers that have not committed.
func (c *cursor) backlog(last int64, waiting []span, open []writer) (backlog spans) {
	unchecked := span{c.checked, last}
	for name, after := range c.writers {
		if !slices.ContainsFunc(open, func(w writer) bool { return w.Name == name }) {
			unchecked.after = min(unchecked.after, after)
		}
	}
	for _, s := range slices.Concat(waiting, c.locked, []span{c.postponed, unchecked}) {
		backlog.add(span{s.after, min(s.last, last)})
	}
	return backlog
}

// audit makes the relay read the whole queue again once per auditPause, so that a row that the cursor has missed is
// still delivered.
func (c *cursor) audit() {
	if time.Since(c.auditedAt) >= auditPause {
		c.due.add(span{0, c.checked})
		c.auditedAt = time.Now()
	}
}

// spans is a set of row IDs that a relay reads in steps. Its ranges take turns, so that a long range delays no other.
type spans struct {
	list []span // sorted and disjoint
	// The next step reads the last span that begins below turn. Turns go downward, so new spans at the end cannot
	// starve old ones.
	turn int64
}

// add adds the IDs of s to the set. It merges no spans: a span begins where s does, and spans that began within s keep
// their start, so each still gets its turn.
func (d *spans) add(s span) {
	if s.isEmpty() {
		return
	}
	i, found := d.search(s.after)
	if !found {
		d.list = slices.Insert(d.list, i, span{s.after, s.after})
		if i > 0 && d.list[i-1].last > s.after {
			d.list[i].last, d.list[i-1].last = d.list[i-1].last, s.after
		}
	}
	for ; i < len(d.list) && d.list[i].after < s.last; i++ {
		end := s.last
		if i+1 < len(d.list) {
			end = min(end, d.list[i+1].after)
		}
		d.list[i].last = max(d.list[i].last, end)
	}
}

func (d *spans) size() (ids int64) {
	for _, s := range d.list {
		ids += s.last - s.after
	}
	return ids
}

func (d *spans) clone() spans { return spans{slices.Clone(d.list), d.turn} }

// above returns the IDs of the set that are higher than id.
func (d *spans) above(id int64) (higher spans) {
	for _, s := range d.list {
		higher.add(span{max(s.after, id), s.last})
	}
	return higher
}

// next returns the span whose turn it is. The set must not be empty.
func (d *spans) next() span {
	i, _ := d.search(d.turn)
	return d.list[cmp.Or(i, len(d.list))-1]
}

// advance records that the span s was read up to an ID.
func (d *spans) advance(s span, reached int64) {
	i, _ := d.search(s.after)
	if d.turn, d.list[i].after = s.after, reached; reached >= s.last {
		d.list = slices.Delete(d.list, i, i+1)
	}
}

func (d *spans) search(after int64) (int, bool) {
	return slices.BinarySearchFunc(d.list, after, func(s span, after int64) int { return cmp.Compare(s.after, after) })
}
