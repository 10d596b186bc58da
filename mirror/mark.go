package mirror

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A mark flags a key whose entry may differ from Redis, for example after an invalidation. The mark is removed when the
// key has been read again.
type mark struct {
	state   // how recent the key's entry is
	phase   phase
	serial  uint64             // numbers the marks, so that a read can ignore later changes
	written localcache.Instant // when this node last wrote the key

	// Monotonic reads: a read's own fetch may have returned a newer state than the entry. See noteFetched.
	answer *content // what that fetch returned, until the mirror has read the key again
	raced  bool     // the mirror's running batch may have read the key before that fetch did

	// Why the entry was not replaced: see park.
	leased bool  // the last successful read found a lease
	err    error // why the last read of the key failed
}

// A phase says what a mark waits for. A changed key is queued, then reading, and then loses its mark in apply. After a
// failure or a lease, it is parked instead, and later queued again. Another change queues a key in any phase.
type phase uint8

const (
	queued   phase = iota // waits for the next drain
	reading               // the running drain reads it, and it has not changed since that began
	parked                // is queued when it is due; also the phase of a new mark, until its creator sets one
	expiring              // expires at some time within the round trip that read its TTL
)

// changes has the keys that are to be read again, now or when they are due.
type changes struct {
	marks    map[string]*mark
	marked   uint64   // how often a key has been marked; it numbers the marks
	queue    []string // the keys of the next drain
	batch    []string // the Redis keys that run is reading
	backlog  int64    // memory of the new keys that wait to be read: see minBacklog
	schedule schedule
	timer    *time.Timer // fires when the next key expires, or is due for another read
}

// keyError says why a marked key cannot be read. cause is nil if no read of it has failed.
func keyError(key string, cause error) error {
	return fmt.Errorf("key %.100q: %w", key, cmp.Or(cause, errUnread))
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

// noteFetched records what a read's own fetch from Redis has returned for a key, so that later reads do not return an
// older state. It does not store the answer in the copy, because a concurrent batch may have read a newer or an older
// value.
func (m *mirror) noteFetched(key string, answer content) {
	e, k := m.table.find(key), m.marks[key]
	raced := slices.Contains(m.batch, m.keys.Full(key))
	addsNothing := e.content() == answer && !raced && (k == nil || k.answer == nil)
	if m.dropped || addsNothing {
		return
	}
	m.advance()
	if m.backlogged() && e == nil && !raced {
		m.flush(m.slotOf(key))
		return
	}
	k = m.mark(key)
	k.answer, k.raced = &answer, raced
	if !raced && k.phase != reading {
		m.enqueue(key, k)
	}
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
	k := &mark{phase: parked, serial: m.marked, state: m.stateOf(key)}
	m.marks[e.key] = k
	return k
}

func (m *mirror) enqueue(key string, k *mark) {
	if k.phase != queued {
		e := m.table.find(key)
		m.reschedule(e, localcache.Never)
		k.phase = queued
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
	if k != nil && k.phase == queued {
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
	m.reschedule(next, next.due)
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
	if k.phase != queued {
		k.phase = parked
		m.reschedule(m.table.find(key), localcache.Now().Add(pause))
	}
}

// expire processes the entries whose due time has passed. It queues a key for another read after a failure or a lease,
// marks a key that may have expired, and removes a key that has certainly expired.
func (m *mirror) expire(now localcache.Instant) {
	for len(m.schedule) > 0 && m.schedule[0].due <= now {
		e := m.schedule[0]
		switch k := m.marks[e.key]; {
		case k != nil && k.phase == parked:
			m.enqueue(e.key, k)
		case now < e.expired:
			k = m.mark(e.key)
			k.phase, k.asOf = expiring, min(k.asOf, e.due)
			if e.due <= m.barriers.lastFence {
				k.passed-- // the key may have expired before the last fence, so its entry is older than that fence
			}
			m.reschedule(e, e.expired)
		default:
			delete(m.marks, e.key)
			m.replace(e, nil)
		}
	}
}

// reschedule sets when expire handles an entry. localcache.Never removes the entry from the schedule.
func (m *mirror) reschedule(e *entry, due localcache.Instant) {
	if e.place != 0 {
		heap.Remove(&m.schedule, e.place-1)
	}
	e.due = due
	if due != localcache.Never {
		heap.Push(&m.schedule, e)
	}
}
