package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	retryPause = 100 * time.Millisecond // after a failed read

	// A mirror that is too large scans at most once a second, and for a tenth of the time.
	overflowPause, overflowFactor = time.Second, 10
)

var (
	errOvertaken    = errors.New("a flush, a reconnect or a change of topology interrupted the scan")
	errOtherVersion = errors.New("it is stored in another version: give the mirror and its writer the same Config.Version")
)

// run is the mirror's only goroutine that reads Redis, so no reply can overtake a later one. It reports how the start went.
// The first scan belongs to the trace of New.
func (m *Mirror[V]) run(ctx, first context.Context, started chan<- error) {
	defer close(m.done)
	giveUp := localcache.Now().Add(m.node.Servers.RemoteTimeout)
	for current := first; ctx.Err() == nil; {
		err := m.sync(current)
		lasting := errors.Is(err, ErrTooLarge) || errors.Is(err, tracking.ErrNoTracking) || send.NeedsOperator(err)
		if !lasting && m.node.StartWithoutRedis {
			err = nil
		}
		if started != nil && (err == nil || lasting || localcache.Now() > giveUp) {
			started <- err
			started, current = nil, ctx
		}
		pause := m.node.Servers.Heartbeat
		if rest := m.resting.Sub(localcache.Now()); rest > 0 {
			pause = min(pause, rest)
		}
		select {
		case <-m.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// sync reads the changed keys, and scans if pushes may have been missed. It returns why the mirror is not in sync.
func (m *Mirror[V]) sync(ctx context.Context) error {
	m.mu.Lock()
	_, synced := m.advance()
	changes, before := len(m.queue), m.stats.Err
	m.mu.Unlock()
	if changes > 0 {
		_ = m.telemetry.Update(ctx, func(ctx context.Context) error { return m.drain(ctx, synced) }) // the marks keep the errors
	}
	began, err := localcache.Now(), before
	switch {
	case began < m.resting:
	case synced:
		err = m.node.Servers.CheckContained(ctx, began.Add(-m.node.Servers.Heartbeat/2))
		if err != nil {
			m.resting = began.Add(retryPause)
		}
	default:
		var coverage *servers.Coverage
		if coverage, err = m.node.Servers.Cover(m.keys.Prefix); err != nil {
			break
		}
		err = m.telemetry.Scan(ctx, func(ctx context.Context) error { return m.scan(ctx, coverage) })
		if now := localcache.Now(); errors.Is(err, ErrTooLarge) {
			m.resting = now.Add(max(overflowPause, overflowFactor*now.Sub(began)))
		} else if err != nil && !errors.Is(err, errOvertaken) {
			m.resting = now.Add(retryPause)
		}
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errOvertaken) && (before == nil || errors.Is(err, ErrTooLarge) && !errors.Is(before, ErrTooLarge)) {
		m.node.Servers.Warn(ctx, "nearcache: a mirror is out of sync; will try again", fmt.Errorf("mirror %q: %w", m.keys.Cache, err))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stats.Err = err
	m.advance()
	m.progressed()
	return err
}

// scan reads all keys. Tracking began earlier, so SCAN returns each key that does not change or move meanwhile, and a push names each other one.
func (m *Mirror[V]) scan(ctx context.Context, coverage *servers.Coverage) error {
	if err := m.node.Servers.CheckContained(ctx, localcache.Now()); err != nil {
		return err
	}
	m.mu.Lock()
	m.coverage, m.dropped = nil, errors.Is(m.broken, errs.ErrClosed)
	known, isFirst := m.table.all(), m.stats.Scans == 0
	m.mu.Unlock()
	readBatch := func(keys []string) error {
		if _, holds := coverage.Watermark(); !holds {
			return errOvertaken
		}
		err := cmp.Or(m.drain(ctx, true), m.read(ctx, keys))
		if errors.Is(err, ErrTooLarge) || isFirst && send.NeedsOperator(err) {
			return err
		}
		return nil // a key that failed stays marked
	}
	for batch := range slices.Chunk(known, send.MaxBatchKeys) { // first, so that deleted keys make room
		for _, e := range batch {
			m.changed(m.keys.Full(e.key), false)
		}
		if err := readBatch(nil); err != nil {
			return err
		}
	}
	for _, s := range coverage.Servers {
		if err := m.node.Remote.Scanner.Scan(ctx, s, m.keys.Prefix, func(keys []string) error {
			return readBatch(slices.DeleteFunc(keys, func(full string) bool {
				key := full[len(m.keys.Prefix):]
				return key == "" || reserved(full) || m.table.find(key) != nil
			}))
		}); err != nil {
			return err
		}
	}
	if m.node.Servers.Slotted() { // a key that has moved to a server behind the scan is missing until its push arrives
		ctx, cancel := context.WithTimeout(ctx, m.node.Servers.RemoteTimeout)
		defer cancel()
		if err := m.node.Servers.FencePrimaries(ctx); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped {
		return m.broken
	}
	m.coverage = coverage
	if _, synced := m.advance(); !synced {
		return errOvertaken
	}
	m.broken = nil
	m.stats.Scans++
	return nil
}

// drain reads the keys that are queued now. Without a tracking connection, nothing else would notice that a primary was demoted.
func (m *Mirror[V]) drain(ctx context.Context, tracked bool) error {
	if !tracked {
		ctx = conn.FromPrimary(ctx)
	}
	m.mu.Lock()
	keys := m.queue
	for i, key := range keys {
		m.marks[key].step, keys[i] = reading, m.keys.Full(key)
	}
	m.queue = nil
	m.mu.Unlock()
	return m.read(ctx, keys)
}

// read reads keys and applies the replies, in batches whose size follows that of the values. It returns the first failure.
func (m *Mirror[V]) read(ctx context.Context, keys []string) (failure error) {
	var silent send.Timeouts
	for len(keys) > 0 {
		batch := keys[:min(len(keys), m.node.Servers.Of("", keys[0]).Send.Batches.Keys(&m.weight))]
		keys = keys[len(batch):]
		var barriers int
		m.locked(func() { barriers = m.barriers })
		began := localcache.Now()
		replies := m.node.Remote.Inspect(ctx, batch, &m.weight, &silent)
		entries := m.decodeAll(ctx, batch, replies)
		m.mu.Lock()
		for i := 0; i < len(batch) && !m.dropped; i++ {
			if m.apply(entries[i], &replies[i], began, barriers); replies[i].State == l2.Unavailable {
				failure = cmp.Or(failure, replies[i].Err)
			}
			m.enforceLimit()
		}
		if m.dropped {
			keys, failure = nil, m.broken
		}
		m.progressed()
		m.mu.Unlock()
	}
	return failure
}

// decodeAll turns replies into entries. A codec that panics or exits its goroutine fails one key.
func (m *Mirror[V]) decodeAll(ctx context.Context, keys []string, replies []l2.Reply) []*entry[V] {
	arrived, entries := localcache.Now(), make([]*entry[V], len(keys))
	for i := 0; i < len(keys); i++ {
		if ending := usercode.Run(func() {
			for ; i < len(keys); i++ {
				e, reply := &entry[V]{key: keys[i][len(m.keys.Prefix):], due: localcache.Never}, &replies[i]
				if entries[i] = e; reply.TTL != l2.NoExpiry {
					e.due, e.expired = reply.Fetched.Add(reply.TTL), arrived.Add(reply.TTL)
				}
				m.decode(ctx, e, reply)
			}
		}); ending != nil {
			entries[i].err = m.codec.Report(ctx, entries[i].key, replies[i].Data, fmt.Errorf("the codec's Decode did not return: %w", ending))
		}
	}
	return entries
}

func (m *Mirror[V]) decode(ctx context.Context, e *entry[V], reply *l2.Reply) {
	e.present, e.err = reply.State == l2.Held || reply.State == l2.Refused, reply.Err
	if reply.State != l2.Held {
		return
	}
	e.sum = maphash.Bytes(m.table.seed, reply.Data)
	var err error
	if old := m.table.find(e.key); old != nil && old.present && old.err == nil && old.sum == e.sum {
		e.value = old.value
	} else if e.value, err = m.codec.Decode(reply.Data); err == errNoItem { //nolint:errorlint // see Config.decoder
		e.present = false
	} else if err != nil {
		if errors.Is(err, errs.ErrNotFound) {
			err = errOtherVersion
		}
		e.value, e.err = *new(V), m.codec.Report(ctx, e.key, reply.Data, err)
		e.bytes = int64(len(e.err.Error()) + len(reply.Data)) // the error may retain the data
	}
	e.bytes += m.sizer.Of(&e.value)
}
