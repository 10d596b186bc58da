package pending

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// RepeatDelay is how long a cancelled write may take to commit.
const RepeatDelay = time.Second

// secondDeletions repeats the deletion that follows a cancelled database write, after RepeatDelay. Without the repeat:
//
//  1. A request is cancelled while the database commits its write. The driver returns at once.
//  2. The program deletes the key, and a reader loads the old row.
//  3. The commit takes effect, and the old row stays cached until its TTL ends.
//
// As the repeat after a failover (see acknowledged), it deletes only a copy. A later write on this node ends the
// repeat. A repeat becomes a pending deletion only when it is due, so until then it delays no call.
// Deletions of one item share one second deletion, which is due RepeatDelay after the last of them.
type secondDeletions struct {
	store    RepeatStore
	count    atomic.Int64 // len(byName); while it is 0, writes skip the lock
	warnFull sync.Once

	mu     sync.Mutex // taken before the lock of pending.Queue
	byName map[string]*secondDeletion
	queue  list.List   // of *secondDeletion, earliest first; one that is due but held by a write has left it
	bytes  int         // the total of secondDeletion.size
	timer  *time.Timer // calls sendDue
	closed bool
}

// A secondDeletion is the repeat of an item's latest deletion.
type secondDeletion struct {
	key, name string   // see RepeatStore.Repeatable
	pending   Entry    // what to queue; it is prepared at once, because the cache may close first
	ticket    Ticket   // of the earliest deletion that this one repeats; a recheck has none
	recheck   *recheck // nil for a second deletion
	due       time.Time
	writers   int           // running writes of the item, which hold the deletion back
	element   *list.Element // nil if the deletion waits only for its writers
}

func (d *secondDeletion) size() int { return namesSize(d.key, d.name) }

// add schedules a deletion in place of an earlier one of the same item. It reports false beyond rememberedLimit.
func (q *secondDeletions) add(d *secondDeletion) (fits bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return true
	}
	if earlier := q.byName[d.name]; earlier != nil {
		d.pending.Tombstones = d.pending.Tombstones.AtLeast(earlier.pending.Tombstones)
		d.pending.Forgets = d.pending.Forgets || earlier.pending.Forgets
		d.ticket = earlier.ticket
		d.recheck.inherit(earlier.recheck)
		q.remove(earlier)
	} else if d.recheck == nil {
		d.ticket = q.store.NewTicket()
	}
	if len(q.byName) >= rememberedLimit.Keys || q.bytes+d.size() > rememberedLimit.Bytes {
		d.ticket.Drop()
		return false
	}
	d.due = time.Now().Add(RepeatDelay)
	d.element = q.queue.PushBack(d)
	lists.Put(&q.byName, d.name, d)
	q.bytes += d.size()
	q.count.Add(1)
	if q.queue.Len() == 1 {
		q.wakeIn(RepeatDelay)
	}
	return true
}

// remove undoes add, but leaves the ticket. The caller holds the lock.
func (q *secondDeletions) remove(d *secondDeletion) {
	if d.element != nil {
		q.queue.Remove(d.element)
	}
	delete(q.byName, d.name)
	q.bytes -= d.size()
	if q.count.Add(-1) == 0 {
		q.byName = nil // a map keeps the memory of its largest size
	}
}

// wakeIn sets the timer. The caller holds the lock.
func (q *secondDeletions) wakeIn(wait time.Duration) {
	if q.timer == nil {
		q.timer = time.AfterFunc(wait, q.sendDue)
	} else {
		q.timer.Reset(wait)
	}
}

// sendDue sends the deletions that are due. It releases the lock after each one, because writes need the lock too.
func (q *secondDeletions) sendDue() {
	for q.sendFirst() {
	}
}

// sendFirst takes the first deletion from the queue, and reports whether it was due. If not, it sets the timer.
func (q *secondDeletions) sendFirst() (wasDue bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queue.Len() == 0 {
		return false
	}
	d := q.queue.Front().Value.(*secondDeletion)
	if wait := time.Until(d.due); wait > 0 {
		q.wakeIn(wait)
		return false
	}
	if sends, isLast := d.recheck.nextRound(); !isLast {
		if sends {
			q.store.Queue(d.key, d.name, d.pending)
		}
		d.due = time.Now().Add(RepeatDelay)
		q.queue.MoveToBack(d.element)
		return true
	}
	q.queue.Remove(d.element)
	d.element = nil
	if d.writers == 0 {
		q.send(d)
	}
	return true
}

// send makes a deletion pending. The caller holds the lock, so that a write finds it either here or pending.
func (q *secondDeletions) send(d *secondDeletion) {
	q.store.Queue(d.key, d.name, d.pending) // the queue counts and logs a deletion that it loses
	d.ticket.End(d.name)
	q.remove(d)
}

// hold returns the second deletion of a key's item, or nil, and keeps it from being sent until release.
func (q *secondDeletions) hold(key string) *secondDeletion {
	name, ok := q.store.Repeatable(key)
	q.mu.Lock()
	defer q.mu.Unlock()
	d := q.byName[name]
	if !ok || d == nil {
		return nil
	}
	d.writers++
	return d
}

// release undoes hold. A deletion that was added during the write stays, because its commit may follow the write.
func (q *secondDeletions) release(d *secondDeletion, written bool) {
	if d == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	d.writers--
	switch {
	case q.byName[d.name] != d: // it has ended, or a later deletion has replaced it
	case written:
		d.ticket.End()
		q.remove(d)
	case d.writers == 0 && d.element == nil:
		q.send(d)
	}
}

// FlushSecondDeletions waits until the last one is due, but for at most half the time that ctx has left. It then makes
// all of them and the rechecks pending, even if that is too early for their commits, and schedules none afterwards.
func (r *Repeats) FlushSecondDeletions(ctx context.Context) {
	wait := r.second.untilLastIsDue()
	if deadline, limited := ctx.Deadline(); limited {
		wait = min(wait, time.Until(deadline)/2)
	}
	if wait > 0 {
		_ = background.Pause(ctx, wait) // the deletions are also sent if ctx ends
	}
	r.second.flush()
	r.rechecks.flush()
}

func (q *secondDeletions) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	if q.timer != nil {
		q.timer.Stop()
	}
	for _, d := range q.byName {
		d.pending.Once = d.recheck != nil
		q.send(d)
	}
}

func (q *secondDeletions) untilLastIsDue() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if last := q.queue.Back(); last != nil {
		return time.Until(last.Value.(*secondDeletion).due)
	}
	return 0
}
