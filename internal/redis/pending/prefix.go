package pending

import (
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A pendingPrefix is a prefix whose keys are all to be deleted.
type pendingPrefix struct {
	progress
	tickets heldTickets
	version int                // renewed each time the prefix or one of its keys is queued again
	denied  localcache.Instant // when the ACL last denied the deletion, or 0
	done    map[string]bool    // keys that were already deleted singly, before a read or a write
}

// progress records the cluster slots in which a pending prefix has already been deleted. Without it, each retry would
// delete the prefix on the healthy servers again while one server is down. Queue.mu guards it.
type progress struct {
	swept     topology.SlotSet // the slots in which the prefix is no longer pending
	restarted int              // the prefix's version when the whole prefix was last queued
	queued    map[int]int      // by slot: the prefix's version when a single key was last queued
}

// A Prefix is one attempt to delete a pending prefix.
type Prefix struct {
	Name    string
	queue   *Queue
	version int // of the pendingPrefix, when the attempt began
}

// BeginPrefix queues a prefix that the caller is about to delete. The caller then calls Complete or RetryLater.
func (q *Queue) BeginPrefix(name string) Prefix {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.addPrefix(name)
	return Prefix{Name: name, queue: q, version: q.prefixes[name].version}
}

// Complete records that all keys under the prefix were deleted. A prefix that was queued again during the attempt stays
// pending.
func (prefix Prefix) Complete() {
	q := prefix.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	switch p := q.prefixes[prefix.Name]; {
	case p == nil:
	case p.version != prefix.version:
		p.tickets.advance(q, prefix.version, p.version)
	default:
		p.tickets.redeemAll(q)
		delete(q.prefixes, prefix.Name)
		q.size.Add(-1)
		q.delivered.Add(1)
	}
}

// RetryLater leaves the prefix to the retry loop.
func (prefix Prefix) RetryLater() {
	q := prefix.queue
	q.mu.Lock()
	q.start()
	q.mu.Unlock()
	q.logIfClosed()
}

// SweptSlots returns the slots in which a pending prefix has been deleted.
func (prefix Prefix) SweptSlots() (swept topology.SlotSet) {
	q := prefix.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := q.prefixes[prefix.Name]; p != nil {
		swept = p.swept
	}
	return swept
}

// NoteSwept records the slots in which a failed attempt has deleted the prefix. A slot that was queued again during
// the attempt stays pending. Otherwise:
//
//  1. The attempt scans the slot of k.
//  2. k is stored again, and a Delete of k fails. The pending prefix includes k, so k gets no entry of its own.
//  3. The slot is recorded as done, and k is never deleted.
func (prefix Prefix) NoteSwept(covered *topology.SlotSet) {
	q := prefix.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.prefixes[prefix.Name]
	if p == nil || p.restarted > prefix.version {
		return
	}
	var again topology.SlotSet
	for slot, queued := range p.queued {
		if queued > prefix.version {
			again.Add(slot, slot)
		}
	}
	p.swept.Merge(covered.Without(&again))
}

// Spares reports whether the scan must skip a key, because the prefix is no longer pending for that key. Otherwise:
//
//  1. Set of k first deletes k, because its prefix is pending. Or another attempt completes the prefix.
//  2. Set stores the new value.
//  3. This scan reaches k, and deletes the new value.
func (prefix Prefix) Spares(key string) bool {
	q := prefix.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.covers(prefix.Name, key) || q.prefixes[prefix.Name].done[key]
}

// noteDeletedSingly records the delivery of a key under a pending prefix. The caller holds the lock.
func (q *Queue) noteDeletedSingly(d Deletion) {
	for _, p := range q.prefixes {
		if p.version == d.version && len(p.done) < maxDone {
			p.done[d.Name] = true
		}
	}
}

// addPrefix queues a prefix. It replaces the keys under it if mergesWithPrefix says so, except those of Forget. The
// caller holds the lock.
func (q *Queue) addPrefix(prefix string) {
	version := q.nextVersion()
	if p := q.prefixes[prefix]; p != nil {
		p.version, p.progress = version, progress{restarted: version}
		p.tickets.add(q, q.current, version)
		clear(p.done)
		return
	}
	added := &pendingPrefix{progress: progress{restarted: version}, version: version, done: make(map[string]bool)}
	added.tickets.add(q, q.current, version)
	q.prefixes[prefix] = added
	q.size.Add(1)
	var merged []string // collected first, because the queue is no longer full after a removal
	for key, p := range q.keys {
		if strings.HasPrefix(key, prefix) && q.mergesWithPrefix(key) && !p.Forgets {
			merged = append(merged, key)
		}
	}
	for _, key := range merged {
		added.tickets.inherit(q, q.keys[key].tickets, version)
		q.remove(key)
	}
}

// covering returns a pending prefix whose deletion includes a key, or nil. The caller holds the lock.
func (q *Queue) covering(key string) *pendingPrefix {
	for prefix, p := range q.prefixes {
		if q.covers(prefix, key) {
			return p
		}
	}
	return nil
}

// covers reports whether a prefix is pending, and its deletion includes a key. It never includes tombstones, locks, or
// the slots that it has already finished. The caller holds the lock.
func (q *Queue) covers(prefix, key string) bool {
	p := q.prefixes[prefix]
	return p != nil && strings.HasPrefix(key, prefix) && !q.config.Spared(key) && !p.swept.Has(tracking.Slot(key))
}

// mergesWithPrefix reports whether a pending prefix may stand in for a key. A deletion keeps its own entry unless the
// queue is full, because a failover repeats only the deletions of keys. The caller holds the lock.
func (q *Queue) mergesWithPrefix(key string) bool { return q.config.FallsBackToPrefix || !q.fits(key) }
