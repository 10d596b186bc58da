package mirror

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// unknown is the watermark of data that may be arbitrarily old. No read accepts it.
const unknown localcache.Instant = math.MinInt64

// A state says how recent a part of the copy is.
type state struct {
	asOf   localcache.Instant // the data reflects every write from before this instant
	passed int                // the data is newer than this many fences and flushes: see barrier
}

// An entry is the last state that was read for a key. An absent key has an entry only while it waits to be read again:
// see mark. The value follows the entry in memory: see newEntry.
type entry struct {
	present  bool
	volatile bool               // it has a TTL
	err      error              // why a present key has no value
	sum      uint64             // hash of the bytes in Redis, to recognize a write that changed nothing
	bytes    int64              // memory that counts towards Config.MaxBytes
	expired  localcache.Instant // from when the key has certainly expired

	// Guarded by mirror.mu.
	due   localcache.Instant // when the key may expire, or is read again after a failure or a lease
	place int                // position in changes.schedule, from 1; 0 if not scheduled

	// A hit reads these fields, so they come last, next to the value in memory.
	hash     uint64
	key      string
	hitUntil atomic.Int64 // hit may return the value before this instant
}

// newEntry returns the entry of an absent key, followed by a zero value.
func (m *mirror) newEntry(key string) *entry {
	e := m.values.newEntry()
	e.key, e.due = key, localcache.Never
	return e
}

// A content is a comparable summary of an entry. Two entries with equal contents hold the same data from Redis.
type content struct {
	present, readable bool
	sum               uint64
}

func (e *entry) content() content {
	if e == nil || !e.present {
		return content{}
	}
	return content{true, e.err == nil, e.sum}
}

// changes has the keys that are to be read again, now or when they are due.
type changes struct {
	marks    map[string]*mark
	marked   uint64   // how often a key has been marked; it numbers the marks
	queue    []string // the keys of the next batch
	batch    []string // the Redis keys that run is reading
	backlog  int64    // memory of the new keys that wait to be read: see minBacklog
	schedule schedule
	timer    *time.Timer // fires when the next key expires, or is due for another read
}

// barriers counts the fences and the local flushes: see mirror.barrier.
type barriers struct {
	count     int
	atFlush   int                // count at the last flush; reads may not use data from before it
	lastFence localcache.Instant // start of the last Client.Fence
}

// A mark flags a key whose entry may differ from Redis, for example after an invalidation. The mark is removed when the
// key has been read again.
type mark struct {
	state   // how recent the key's entry is
	step    step
	serial  uint64             // numbers the marks, so that a read can ignore later changes
	written localcache.Instant // when this node last wrote the key
	answer  *content           // what a read's own fetch returned, until the mirror has read the key again
	raced   bool               // the mirror's running batch may have read the key before that fetch did
	leased  bool               // the last successful read found a lease
	err     error              // why the last read of the key failed
}

// keyError says why a marked key cannot be read. cause is nil if no read of it has failed.
func keyError(key string, cause error) error {
	return fmt.Errorf("key %.100q: %w", key, cmp.Or(cause, errUnread))
}

type step int

const (
	queued   step = iota // waits for the next batch
	reading              // is in the running batch, and has not changed since that began
	parked               // is read again when it is due, after a failure or a lease
	expiring             // expires at some time within the round trip that read its TTL
)

// reserved reports whether nearcache uses a key for itself, such as a tombstone.
func reserved(key string) bool {
	return strings.Contains(key, l2.ReservedPrefix) || servers.IsOwnKey(key)
}

// changed queues a key to be read again, after an invalidation from Redis or a write of this node (own).
func (m *mirror) changed(full string, own bool) {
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
	m.expire(now) // first, so that an expired value is not served while the key is read again
	m.advance()
	// Too many new keys wait to be read. To limit memory, do not queue this key, and let a scan of its slot find it.
	if m.backlogged() && m.table.find(key) == nil {
		if slot := m.slotOf(key); own {
			m.flush(slot)
		} else {
			m.coverage.lose(slot)
			m.wake.Give()
		}
		return
	}
	k := m.mark(key)
	if own {
		k.written = now
	}
	m.enqueue(key, k)
}

// clientFenced records a Client.Fence that has succeeded, or has found a connection down.
func (m *mirror) clientFenced(began localcache.Instant) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.barriers.lastFence = max(m.barriers.lastFence, began)
	m.barrier()
}

func (m *mirror) timerFired() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expire(localcache.Now())
	m.progressed()
}

// The caller of each method below holds mu.

// minBacklog is the lower bound of the memory limit for queued keys that are not in the copy yet. The limit is
// Config.MaxBytes if that is larger.
const minBacklog = 1 << 20

func (m *mirror) backlogged() bool { return m.backlog > max(m.maxBytes, minBacklog) }

// slotOf returns the slots that a scan must cover to find a key: the key's slot in a cluster, and otherwise all of the
// mirror's slots.
func (m *mirror) slotOf(key string) *topology.SlotSet {
	if !m.node.Servers.Slotted() {
		return m.keyRange.slots()
	}
	return oneSlot(tracking.Slot(m.keys.Prefix, key))
}

// answered records what a read's own fetch from Redis has returned for a key, so that later reads do not return an
// older state. It does not store the answer in the copy, because a concurrent batch may have read a newer or an older
// value.
func (m *mirror) answered(key string, answer content) {
	e, k := m.table.find(key), m.marks[key]
	raced := slices.Contains(m.batch, m.keys.Full(key))
	if m.dropped || e.content() == answer && !raced && (k == nil || k.answer == nil) {
		return
	}
	m.advance()
	if m.backlogged() && e == nil && !raced {
		m.flush(m.slotOf(key))
		return
	}
	k = m.mark(key)
	k.answer, k.raced = &answer, raced
	if !raced && k.step != reading {
		m.enqueue(key, k)
	}
}

// barrier records a fence or a flush. Later reads must see every earlier write. So they may not use a changed key that
// waits to be read, or an out-of-sync copy, even within their staleness bound. Barriers are counted and not timed,
// because equal clock readings prove no order.
func (m *mirror) barrier() {
	m.barriers.count++
	m.hitAsOf.Store(int64(unknown))
	m.advance()
}

// flush keeps later reads from using the present state of some slots, even under Config.StaleLimit.
func (m *mirror) flush(slots *topology.SlotSet) {
	m.coverage.lose(slots)
	m.barrier()
	m.barriers.atFlush = m.barriers.count
	m.wake.Give()
}

// stateOf returns how recent the copy is for a key that is not marked as changed. The empty key stands for all keys.
func (m *mirror) stateOf(key string) state {
	if m.coverage.covers(key) {
		return m.coverage.covered
	}
	return m.coverage.whole()
}

// mark flags a key as changed, unless it is flagged already, and returns its mark. A new mark starts at the mirror's
// watermark. So reads may use the old entry while the key is read again, but only within their staleness bound.
func (m *mirror) mark(key string) *mark {
	if k := m.marks[key]; k != nil {
		return k
	}
	e := m.table.find(key)
	if e == nil {
		e = m.newEntry(strings.Clone(key))
		m.replace(nil, e)
	}
	e.hitUntil.Store(0)
	m.marked++
	k := &mark{step: parked, serial: m.marked, state: m.stateOf(key)}
	m.marks[e.key] = k
	return k
}

func (m *mirror) enqueue(key string, k *mark) {
	if k.step != queued {
		e := m.table.find(key)
		m.plan(e, localcache.Never)
		k.step = queued
		m.queue = append(m.queue, e.key)
		m.wake.Give()
	}
}

// apply stores a key's reply from a batch, unless the read has failed or found a lease. sent is when the batch was
// sent. A key that has changed since then stays queued.
func (m *mirror) apply(next *entry, reply *l2.Reply, sent state) {
	if reply.State == l2.Unavailable || reply.State == l2.Leased {
		m.park(next.key, reply)
		return
	}
	old := m.table.find(next.key)
	k := m.marks[next.key]
	if k != nil && k.raced && *k.answer != next.content() {
		k.raced = false
		m.enqueue(next.key, k)
	} else if k != nil {
		k.answer, k.raced = nil, false
	}
	if k != nil && k.step == queued {
		k.state, k.leased, k.err = sent, false, nil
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

// park handles a key whose read has failed or found a lease. It leaves the previous state in place, and schedules
// another read. It cannot rely on an invalidation, because Redis may report a lease's expiry late.
func (m *mirror) park(key string, reply *l2.Reply) {
	k, pause := m.mark(key), retryPause
	k.raced, k.err = false, reply.Err
	if errors.Is(k.err, l2.ErrJustWritten) {
		k.err = nil // not a failure: the key was just written, and its invalidation follows
	} else if reply.State == l2.Leased {
		k.leased, k.err = true, ErrLeased
		pause = max(reply.TTL, retryPause)
		if k.asOf == unknown { // no earlier value can be served, so the key reads as ErrLeased
			leased := m.newEntry(key)
			leased.present, leased.err = true, m.unavailable(ErrLeased)
			m.replace(m.table.find(key), leased)
		}
	}
	if k.step != queued {
		k.step = parked
		m.plan(m.table.find(key), localcache.Now().Add(pause))
	}
}

// expire processes the entries whose due time has passed. It queues a key for another read after a failure or a lease,
// marks a key that may have expired, and removes a key that has certainly expired.
func (m *mirror) expire(now localcache.Instant) {
	for len(m.schedule) > 0 && m.schedule[0].due <= now {
		e := m.schedule[0]
		switch k := m.marks[e.key]; {
		case k != nil && k.step == parked:
			m.enqueue(e.key, k)
		case now < e.expired:
			k = m.mark(e.key)
			k.step, k.asOf = expiring, min(k.asOf, e.due)
			if e.due <= m.barriers.lastFence {
				k.passed-- // the key may have expired before the last fence, so reads must not use it
			}
			m.plan(e, e.expired)
		default:
			delete(m.marks, e.key)
			m.replace(e, nil)
		}
	}
}

// plan schedules an entry for expire at due. localcache.Never removes the entry from the schedule.
func (m *mirror) plan(e *entry, due localcache.Instant) {
	if e.place != 0 {
		heap.Remove(&m.schedule, e.place-1)
	}
	e.due = due
	if due != localcache.Never {
		heap.Push(&m.schedule, e)
	}
}

// overhead is the bytes that a key costs besides its entry: its share of the hash table and the expiry heap, or its
// mark and queue slot while it waits to be read.
const overhead = 64

// replace exchanges the entry of a key, and tells the watchers. Either entry may be nil.
func (m *mirror) replace(old, next *entry) {
	if next != nil {
		next.bytes += m.values.entryBytes + int64(len(m.keys.Prefix)+len(next.key)) + overhead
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
	case is && old.content() != next.content():
		m.notify(next.key, was, true)
	case was && !is:
		m.notify(old.key, true, false)
	}
}

func (m *mirror) notify(key string, was, is bool) {
	for w := range m.watchers {
		w.add(key, was, is)
	}
}

func (m *mirror) count(e *entry, sign int) {
	if !e.present {
		m.backlog += int64(sign) * e.bytes
		return
	}
	m.stats.Bytes += int64(sign) * e.bytes
	m.stats.Keys += sign
	if e.err != nil {
		m.stats.Unreadable += sign
	}
	if e.volatile {
		m.volatile += sign
	}
}

// overflow discards the whole copy, because it exceeds Config.MaxBytes. A partial copy would report existing keys as
// absent.
func (m *mirror) overflow() {
	m.drop(fmt.Errorf("%w: %q needs more than %d bytes for the keys under %q: raise Config.MaxBytes, or delete keys",
		ErrTooLarge, m.keys.Cache, m.maxBytes, m.keys.Prefix))
}

// drop empties the mirror. Watches and reads of the copy fail with the given error.
func (m *mirror) drop(why error) {
	m.hitAsOf.Store(int64(unknown))
	// Count the drop before emptying the table. A hit that has read the old watermark then notices the drop, and does
	// not report its key as absent.
	m.drops.Add(1)
	m.table.rebuild(nil)
	m.coverage.reset()
	m.marks, m.queue, m.schedule = make(map[string]*mark), nil, nil
	m.stats.Keys, m.stats.Unreadable, m.stats.Bytes, m.backlog, m.volatile = 0, 0, 0, 0, 0
	if m.broken == nil { // only at the first drop, and not for each later scan that overflows
		m.emptied = localcache.Now()
		if why != nil {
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

// advance checks the primaries for lost invalidations, and then advances the copy's watermark as far as they allow.
func (m *mirror) advance() {
	c := &m.coverage
	c.observe()
	if !c.live {
		return
	}
	c.covered.asOf = max(c.covered.asOf, min(c.pushed, c.placed))
	if c.placed > m.barriers.lastFence {
		c.covered.passed = m.barriers.count
	}
	if whole := c.whole(); whole.passed == m.barriers.count {
		m.hitAsOf.Store(int64(whole.asOf))
	}
}

// progressed wakes the waiting reads, and sets the timer for the next entry that is due.
func (m *mirror) progressed() {
	if m.progress != nil {
		close(m.progress)
		m.progress = nil
	}
	m.timer.Stop()
	if len(m.schedule) > 0 {
		m.timer.Reset(m.schedule[0].due.Sub(localcache.Now()))
	}
}
