package mirror

import (
	"container/heap"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// unknown is the age of a state that no read accepts.
const unknown localcache.Instant = math.MinInt64

// An entry is the last state that was read for a key. An absent key has an entry only while it is marked.
type entry[V any] struct {
	hash     uint64
	key      string
	hitUntil atomic.Int64 // hit may return the value before this instant
	value    V

	present bool
	err     error              // why a present key has no value
	sum     uint64             // of what Redis holds, to recognize a write that changed nothing
	bytes   int64              // towards MaxBytes
	expired localcache.Instant // from when the key has certainly expired

	// Guarded by Mirror.mu.
	due   localcache.Instant // when the key may expire, or is read again
	place int                // in Mirror.schedule, from 1; 0 for none
}

// A mark says that Redis may hold something else than a key's entry.
type mark struct {
	step    step
	serial  uint64             // see Mirror.marked
	asOf    localcache.Instant // the entry reflects every write from before this instant
	passed  int                // and so many barriers
	written localcache.Instant // when this node last wrote the key
	leased  bool               // the last successful read found a lease
	err     error              // of the last read
}

type step int

const (
	queued   step = iota // waits for the next batch
	reading              // is in the running batch, and has not changed since that began
	parked               // is read again when it is due, after a failure or a lease
	expiring             // expires at some time within the round trip that read its TTL
)

// reserved reports whether nearcache uses a key for itself, such as a deletion marker.
func reserved(key string) bool {
	return strings.Contains(key, l2.ReservedPrefix) || servers.IsOwnKey(key)
}

// changed handles a push, or a write of this node.
func (m *Mirror[V]) changed(full string, own bool) {
	key := full[len(m.keys.Prefix):]
	if key == "" || reserved(full) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped {
		return
	}
	now := localcache.Now()
	m.expire(now) // an expired value must not come back as the previous state
	m.advance()
	k := m.mark(key)
	if own {
		k.written = now
	}
	m.enqueue(key, k)
	m.enforceLimit()
}

// The caller of each method below holds mu.

// mark returns the mark of a key. A new mark is as old as the mirror's watermark, so the bound covers the time until the key is read.
func (m *Mirror[V]) mark(key string) *mark {
	if k := m.marks[key]; k != nil {
		return k
	}
	e := m.table.find(key)
	if e == nil {
		e = &entry[V]{key: strings.Clone(key), due: localcache.Never}
		m.replace(nil, e)
	}
	e.hitUntil.Store(0)
	m.marked++
	k := &mark{step: parked, serial: m.marked, asOf: m.asOf, passed: m.passed}
	m.marks[e.key] = k
	return k
}

func (m *Mirror[V]) enqueue(key string, k *mark) {
	if k.step != queued {
		e := m.table.find(key)
		m.plan(e, localcache.Never)
		k.step, m.queue = queued, append(m.queue, e.key)
		m.wake.Give()
	}
}

// apply stores what a read that started at began, after so many barriers, has found. A key that has changed since then stays queued.
func (m *Mirror[V]) apply(next *entry[V], reply *l2.Reply, began localcache.Instant, barriers int) {
	if reply.State == l2.Unavailable || reply.State == l2.Leased {
		m.park(next.key, reply)
		return
	}
	old := m.table.find(next.key)
	if k := m.marks[next.key]; k != nil && k.step == queued {
		k.asOf, k.passed, k.leased, k.err = began, barriers, false, nil
		m.replace(old, next)
		return
	}
	delete(m.marks, next.key)
	if !next.present {
		m.replace(old, nil)
		return
	}
	if next.err == nil {
		next.hitUntil.Store(int64(next.due))
	}
	m.replace(old, next)
	m.plan(next, next.due)
}

// park keeps the previous state of a key whose read has told nothing, and plans another read. Redis may announce a lease's expiry late.
func (m *Mirror[V]) park(key string, reply *l2.Reply) {
	k, pause := m.mark(key), retryPause
	if k.err = reply.Err; reply.State == l2.Leased {
		k.leased, k.err, pause = true, ErrLeased, max(reply.TTL, retryPause)
		if k.asOf == unknown { // there is no previous state
			m.replace(m.table.find(key), &entry[V]{key: key, present: true, err: m.unavailable(ErrLeased)})
		}
	}
	if k.step != queued {
		k.step = parked
		m.plan(m.table.find(key), localcache.Now().Add(pause))
	}
}

// expire handles the entries that are due.
func (m *Mirror[V]) expire(now localcache.Instant) {
	for len(m.schedule) > 0 && m.schedule[0].due <= now {
		e := m.schedule[0]
		switch k := m.marks[e.key]; {
		case k != nil && k.step == parked:
			m.enqueue(e.key, k)
		case now < e.expired:
			k = m.mark(e.key)
			if k.step, k.asOf = expiring, min(k.asOf, e.due); e.due <= m.fenced {
				k.passed-- // it may have expired before the last fence
			}
			m.plan(e, e.expired)
		default:
			delete(m.marks, e.key)
			m.replace(e, nil)
		}
	}
}

// plan sets when an entry is due.
func (m *Mirror[V]) plan(e *entry[V], due localcache.Instant) {
	if e.place != 0 {
		heap.Remove(&m.schedule, e.place-1)
	}
	if e.due = due; due != localcache.Never {
		heap.Push(&m.schedule, e)
	}
}

// overhead is what a key costs besides its entry: its share of the table and the schedule, or a mark and its place in the queue.
const overhead = 64

// replace exchanges the entry of a key, and tells the watchers. Either entry may be nil.
func (m *Mirror[V]) replace(old, next *entry[V]) {
	if next != nil {
		next.bytes += int64(unsafe.Sizeof(*next)) + int64(len(m.keys.Prefix)+len(next.key)) + overhead
		m.count(next, 1)
		m.table.put(next)
	} else if old != nil {
		m.table.remove(old)
	}
	if old != nil {
		m.count(old, -1)
		m.plan(old, localcache.Never)
	}
	switch was, is := old != nil && old.present, next != nil && next.present; {
	case is && (!was || old.sum != next.sum || (old.err == nil) != (next.err == nil)):
		m.notify(next.key, was, true)
	case was && !is:
		m.notify(old.key, true, false)
	}
}

func (m *Mirror[V]) notify(key string, was, is bool) {
	for w := range m.watchers {
		w.add(key, was, is)
	}
}

func (m *Mirror[V]) count(e *entry[V], sign int) {
	m.stats.Bytes += int64(sign) * e.bytes
	if e.present {
		m.stats.Keys += sign
	}
	if e.err != nil {
		m.stats.Unreadable += sign
	}
}

// enforceLimit gives up the whole copy if it is too large. A part of it would answer "not there" wrongly.
func (m *Mirror[V]) enforceLimit() {
	if m.stats.Bytes > m.maxBytes {
		m.drop(fmt.Errorf("%w: %q needs more than %d bytes for the keys under %q: raise Config.MaxBytes, or delete keys", ErrTooLarge, m.keys.Cache, m.maxBytes, m.keys.Prefix))
	}
}

// drop empties the mirror. Reads and watches fail with the given error.
func (m *Mirror[V]) drop(why error) {
	m.hitAsOf.Store(int64(unknown))
	m.drops.Add(1) // between the two, so that hit does not apply the old watermark to the empty table
	m.table.rebuild(nil)
	m.marks, m.queue, m.schedule, m.coverage, m.asOf = make(map[string]*mark), nil, nil, nil, unknown
	m.stats.Keys, m.stats.Unreadable, m.stats.Bytes = 0, 0, 0
	if m.broken == nil { // not again for each scan that overflows
		if m.emptied = localcache.Now(); why != nil {
			m.node.Inputs.InvalidatePrefix(m.keys.Prefix, "belongs to a mirror that is closed or too large")
		}
	}
	m.dropped, m.broken = true, why
	for w := range m.watchers {
		w.err = why
		w.wake.Give()
	}
	clear(m.watchers)
	m.progressed()
}

// advance moves the mirror's watermark. It returns that of the tracking connections, if they have been up since before the last scan.
func (m *Mirror[V]) advance() (pushed localcache.Instant, synced bool) {
	contained := m.node.Servers.Contained() // before the coverage, which then shows that it is about the same servers
	if pushed, synced = m.coverage.Watermark(); synced {
		if m.asOf = max(m.asOf, min(pushed, contained)); contained > m.fenced {
			m.passed = m.barriers
			m.hitAsOf.Store(int64(m.asOf))
		}
	}
	return pushed, synced
}

// progressed wakes the waiting reads, and sets the timer for the next entry that is due.
func (m *Mirror[V]) progressed() {
	if m.progress != nil {
		close(m.progress)
		m.progress = nil
	}
	if m.timer.Stop(); len(m.schedule) > 0 {
		m.timer.Reset(m.schedule[0].due.Sub(localcache.Now()))
	}
}
