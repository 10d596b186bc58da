package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// An Item is the state of one key.
type Item[V any] struct {
	Key     string // without the prefix
	Value   V
	Deleted bool          // the key was deleted or has expired; only Watch sets this
	Stale   bool          // the answer is past its bound: see Config.StaleLimit
	Age     time.Duration // of a stale answer
}

// Get returns the value of a key, or nearcache.ErrNotFound. Any other error means that the key may exist.
//
// Fresh and MaxStaleness work as for a cache. BypassL1 means Fresh, and a read with BypassRedis fails instead of waiting.
func (m *Mirror[V]) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (value V, err error) {
	q := m.switches.Query(ctx, extension.ReadOptions(options))
	if e, hit := m.hit(q, key); hit && e == nil {
		return value, errs.ErrNotFound
	} else if hit {
		return e.value, nil
	}
	item, err := m.get(ctx, q, key)
	return item.Value, err
}

// GetItem is Get for a caller that needs to know whether the answer is stale. It also sets Stale and Age beside ErrNotFound.
func (m *Mirror[V]) GetItem(ctx context.Context, key string, options ...nearcache.ReadOption) (Item[V], error) {
	q := m.switches.Query(ctx, extension.ReadOptions(options))
	if e, hit := m.hit(q, key); hit && e == nil {
		return Item[V]{Key: key}, errs.ErrNotFound
	} else if hit {
		return Item[V]{Key: key, Value: e.value}, nil
	}
	return m.get(ctx, q, key)
}

// hit answers a read without the lock if it can, with nil for an absent key. It must not allocate or block: measure changes with
// "make bench". The watermark is read before the entry, as in L1.
func (m *Mirror[V]) hit(q readthrough.Query, key string) (e *entry[V], hit bool) {
	drops := m.drops.Load()
	if int64(q.NotBefore) > m.hitAsOf.Load() || q.Flags()&readthrough.Recorded != 0 {
		return nil, false
	}
	if _, e = probe(*m.table.slots.Load(), maphash.String(m.table.seed, key), key); e != nil {
		return e, int64(q.Began) < e.hitUntil.Load()
	}
	return nil, m.drops.Load() == drops && key != "" && !strings.Contains(key, "nearcache") // see reserved
}

func (m *Mirror[V]) get(ctx context.Context, query readthrough.Query, key string) (Item[V], error) {
	if reserved(key) {
		return Item[V]{Key: key}, fmt.Errorf("%w: nearcache reserves %.100q for itself", errs.ErrInvalidKey, key)
	} else if err := m.keys.Check(key); err != nil {
		return Item[V]{Key: key}, err
	}
	var e *entry[V]
	q := m.begin(ctx, query, key)
	if err := m.await(ctx, &q, func() error {
		if e = m.table.find(key); e != nil {
			q.inputs.ExpireAt(e.due)
		}
		return m.judgeKey(&q, key, m.marks[key])
	}); err != nil {
		return Item[V]{Key: key}, err
	}
	item := Item[V]{Key: key, Stale: q.age > 0, Age: q.age}
	if e == nil || !e.present {
		return item, errs.ErrNotFound
	}
	item.Value = e.value
	return item, e.err
}

// Len returns the number of keys, including those whose value does not decode. It fails if Get cannot tell whether some key exists.
// Stats has the age of a stale answer.
func (m *Mirror[V]) Len(ctx context.Context, options ...nearcache.ReadOption) (n int, err error) {
	q := m.begin(ctx, m.switches.Query(ctx, extension.ReadOptions(options)), "")
	err = m.await(ctx, &q, func() error {
		for key, k := range m.marks {
			if err := m.judgeKey(&q, key, k); err != nil {
				return err
			}
		}
		n = m.stats.Keys
		return nil
	})
	return n, err
}

// All yields every key in no particular order, as the mirror holds them when the loop begins. A key that Get would fail for comes
// with that error, and the loop goes on. If the whole mirror fails, All yields only the error, with an empty Key.
func (m *Mirror[V]) All(ctx context.Context, options ...nearcache.ReadOption) iter.Seq2[Item[V], error] {
	return func(yield func(Item[V], error) bool) {
		var entries []*entry[V]
		var failures map[string]error
		q := m.begin(ctx, m.switches.Query(ctx, extension.ReadOptions(options)), "")
		if err := m.await(ctx, &q, func() error {
			failures = nil
			for key, k := range m.marks {
				if err := m.judgeKey(&q, key, k); err != nil && q.waits {
					return err
				} else if err != nil {
					lists.Put(&failures, key, err)
					q.inputs.Refuse(m.keys.Full(key), "could not be read")
				}
			}
			entries = m.table.all()
			return nil
		}); err != nil {
			yield(Item[V]{}, err)
			return
		}
		for _, e := range entries {
			item, err := Item[V]{Key: e.key, Stale: q.age > 0, Age: q.age}, failures[e.key]
			if err == nil {
				item.Value, err = e.value, e.err
			}
			if (e.present || err != nil) && !yield(item, err) {
				return
			}
		}
	}
}

// A query is a read that takes the lock.
type query struct {
	began, notBefore localcache.Instant
	flags            readthrough.Flags
	key              string         // empty for all keys
	call             *inflight.Call // the loader or Compute that reads, or nil
	inputs           *deps.Set      // of that Compute
	fenced           bool           // the read's own fence has succeeded
	unfenced         error          // or failed
	last             bool           // the read cannot wait any longer

	// Mirror.marked and Mirror.asOf when the unmarked keys first satisfied the read. It need not wait for later marks, which might never end.
	marked uint64
	asOf   localcache.Instant // 0 until then

	// The results of an attempt.
	waits bool          // another attempt may succeed
	fence bool          // after a fence
	age   time.Duration // of a stale answer
}

func (m *Mirror[V]) begin(ctx context.Context, from readthrough.Query, key string) query {
	q := query{began: from.Began, notBefore: from.NotBefore, flags: from.Flags(), key: key, call: inflight.CallOf(ctx), inputs: inflight.InputsOf(ctx), last: !from.AsksRedis()}
	if q.notBefore == localcache.Never {
		q.notBefore = q.began.Add(-readpolicy.Fresh)
	}
	if q.inputs == nil {
		return q
	}
	if key == "" {
		q.inputs.AddPrefix(m.node.Servers, m.keys.Prefix)
	} else {
		q.inputs.AddAnywhere(m.node.Servers, m.keys.Full(key))
	}
	q.began = localcache.Now() // every later push reaches the inputs
	return q
}

// await calls answer under the lock, once the mirror as a whole satisfies the read, until it succeeds or waiting cannot help.
func (m *Mirror[V]) await(ctx context.Context, q *query, answer func() error) (err error) {
	progress, err := m.attempt(q, answer)
	if q.waits {
		traced, span := m.node.Telemetry.StartGet(ctx, m.keys.Cache)
		waiting, cancel := context.WithTimeout(traced, m.node.Servers.RemoteTimeout)
		defer cancel()
		for q.waits {
			if q.fence {
				q.unfenced = m.node.Servers.FencePrimaries(waiting)
				q.fenced = q.unfenced == nil
			}
			if !q.fence || !q.fenced { // after a failed fence, the mirror is about to lose its connection or to scan
				_ = background.Wait(waiting, progress)
			}
			q.last = waiting.Err() != nil
			progress, err = m.attempt(q, answer)
		}
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
		span.End(err)
	}
	if err != nil || q.age > 0 {
		q.inputs.Refuse(m.keys.Full(cmp.Or(q.key, "*")), "could not be read within its bound")
	}
	if err == nil && q.age > 0 {
		q.call.Taint(inflight.Staleness{Age: q.age, Reason: errs.ErrDisconnected})
	}
	return err
}

// attempt is one try of await. If the read has to wait, it returns what is closed when the mirror has made progress.
func (m *Mirror[V]) attempt(q *query, answer func() error) (progress <-chan struct{}, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q.waits, q.fence, q.age = false, false, 0
	m.expire(localcache.Now())
	if err = m.judgeAll(q); err == nil {
		err = answer()
	}
	switch {
	case q.waits:
		if m.progress == nil {
			m.progress = make(chan struct{})
		}
	case err != nil:
		m.stats.FailedReads++
	case q.age > 0:
		m.stats.StaleReads++
	case q.key == "" && len(m.schedule) > 0:
		q.inputs.ExpireAt(m.schedule[0].due)
	}
	return m.progress, err
}

var (
	errBehind  = errors.New("no heartbeat has confirmed the mirror within the staleness bound")
	errUnread  = errors.New("the key has changed, and has not been read again yet")
	errRescans = errors.New("the mirror is being scanned")
)

// judgeAll returns why the mirror's unmarked keys do not satisfy a read, or nil. The caller holds mu.
func (m *Mirror[V]) judgeAll(q *query) error {
	if m.broken != nil {
		return m.broken
	}
	contained, cause := m.node.Servers.Contained(), cmp.Or(q.unfenced, m.stats.Err, errBehind)
	pushed, synced := m.advance()
	switch {
	case !synced && (m.usable(q, m.asOf, m.passed) || m.servesStale(q, m.asOf, m.passed, false)):
		return nil
	case !synced:
		untracked := m.node.Servers.CheckTracked(m.keys.Prefix)
		cause, q.last = cmp.Or(untracked, m.stats.Err, errRescans), q.last || untracked != nil
	case pushed < q.notBefore && (!q.fenced || pushed < q.began), // see readpolicy.Fresh
		contained < q.notBefore || contained <= min(m.fenced, q.began):
		q.fence = true
	default:
		if q.asOf == 0 {
			q.marked, q.asOf = m.marked, m.asOf
		}
		return nil
	}
	if m.servesStale(q, m.asOf, m.passed, false) {
		return nil
	}
	q.waits = !q.last
	return m.unavailable(cause)
}

// judgeKey returns why the entry of a key with this mark does not satisfy a read, or nil. The caller holds mu.
func (m *Mirror[V]) judgeKey(q *query, key string, k *mark) error {
	if k == nil || k.asOf > q.began || q.asOf != 0 && k.serial > q.marked && k.asOf >= q.asOf {
		return nil
	}
	if k.asOf > k.written && (m.usable(q, k.asOf, k.passed) || !k.leased && m.servesStale(q, k.asOf, k.passed, k.err != nil)) {
		return nil
	}
	longLease := k.leased && k.step == parked && k.asOf < localcache.Now().Add(-m.node.Servers.MaxStaleness)
	q.waits, q.fence = !q.last && !longLease, false
	return m.unavailable(fmt.Errorf("key %.100q: %w", key, cmp.Or(k.err, errUnread)))
}

// usable reports whether a state that may have changed since asOf is within the read's bound. A Compute cannot use such a state,
// because the invalidation has passed.
func (m *Mirror[V]) usable(q *query, asOf localcache.Instant, passed int) bool {
	return asOf >= q.notBefore && passed == m.barriers && q.inputs == nil
}

// servesStale reports whether Config.StaleLimit allows a state, and notes its age. A read after a fence, and that of a loader, waits first,
// unless Redis is failing already.
func (m *Mirror[V]) servesStale(q *query, asOf localcache.Instant, passed int, failing bool) bool {
	now, waitsFirst := localcache.Now(), !failing && (q.call != nil || passed < m.barriers)
	if m.staleLimit == 0 || q.flags&(readthrough.Bounded|readthrough.BypassL1) != 0 || waitsFirst && !q.last ||
		passed < m.flushed || asOf < now.Add(-m.staleLimit) {
		return false
	}
	q.age = max(q.age, now.Sub(asOf), 1)
	return true
}

// unavailable is the error of a read that the mirror cannot answer.
func (m *Mirror[V]) unavailable(cause error) error {
	switch {
	case errors.Is(cause, ErrTooLarge) || errors.Is(cause, errs.ErrClosed):
		return cause
	case errors.Is(cause, ErrLeased) || errors.Is(cause, tracking.ErrNoTracking): // Redis itself is available
		return fmt.Errorf("%.0wnearcache: mirror %q: %w", errs.ErrUnavailable, m.keys.Cache, cause)
	}
	return m.node.Unavailable(m.keys.Cache, cause)
}
