package mirror

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A lifecycle says whether a mirror has a copy. New, an overflow and Close drop the copy. Except after Close, the start
// of a scan then clears dropped, and its commit clears broken.
type lifecycle struct {
	broken    error              // why reads cannot use the copy: an ErrTooLarge or an ErrClosed
	dropped   bool               // the copy is empty, and changes are ignored
	emptied   localcache.Instant // when the mirror was created, or its copy last discarded
	loaded    bool               // a scan has covered all slots
	published bool               // New has returned the mirror
}

func (l *lifecycle) isClosed() bool { return errors.Is(l.broken, errs.ErrClosed) }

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

// reserved reports whether nearcache uses a key for itself, such as a tombstone.
func reserved(key string) bool {
	return strings.Contains(key, l2.ReservedPrefix) || servers.IsOwnKey(key)
}

// overhead is the bytes that a key costs besides its entry: its share of the hash table and the expiry heap, or its
// mark and queue slot while it waits to be read.
const overhead = 64

// The caller of each method below holds mu.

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
		m.reschedule(old, localcache.Never)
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
		m.volatileAt = time.Now()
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
