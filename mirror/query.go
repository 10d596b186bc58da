package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A query is a read that takes the lock.
type query struct {
	began, notBefore localcache.Instant
	flags            readthrough.Flags
	key              string         // empty for all keys
	call             *inflight.Call // the loader or Compute that reads, or nil
	inputs           *deps.Set      // of that Compute
	picky            bool           // that call wants a more recent answer than a plain read
	fenced           bool           // the read's own fence has succeeded
	unfenced         error          // or failed
	late             bool           // a read of one key, or of a Compute, has used up its patience
	last             bool           // the read cannot wait any longer

	flight   *flight // the one that the read waits for
	answered *flight // the one that has its answer
	unasked  error   // why the last one had none

	// Mirror.barriers at the first attempt. The read need not wait for later fences, which might never end.
	barriers  int
	attempted bool

	// Mirror.marked and the watermark when the unmarked keys first satisfied the read. It need not wait for later marks, which might never end.
	marked uint64
	asOf   localcache.Instant // 0 until then

	// The results of an attempt.
	waits bool          // another attempt may succeed
	fence bool          // after a fence
	asks  bool          // after a flight
	age   time.Duration // of a stale answer
	old   bool          // the answer is within the bound, but may have changed since
}

// A read of one key waits this fraction of RemoteTimeout for a fence or a batch. Then it asks Redis itself.
const patienceShare = 4

func (m *mirror) begin(ctx context.Context, from readthrough.Query, key string) query {
	q := query{began: from.Began, notBefore: from.NotBefore, flags: from.Flags(), key: key, call: inflight.CallOf(ctx), inputs: inflight.InputsOf(ctx), last: !from.AsksRedis()}
	if q.notBefore == localcache.Never {
		q.notBefore = q.began.Add(-readpolicy.Fresh)
	}
	q.picky = q.call != nil && (q.inputs == nil || q.notBefore > q.began.Add(-m.node.MaxStaleness))
	if q.inputs == nil {
		return q
	}
	m.recorded.Store(true)
	if key == "" {
		q.inputs.AddPrefix(m.node.Servers, m.keys.Prefix)
	} else {
		q.inputs.AddAnywhere(m.node.Servers, m.keys.Full(key))
	}
	q.began = localcache.Now() // every later push reaches the inputs
	return q
}

// await calls answer under the lock, once the mirror as a whole satisfies the read, until it succeeds or waiting cannot help.
// A read of one key may get the answer of a flight instead.
func (m *mirror) await(ctx context.Context, q *query, answer func() error) (err error) {
	progress, err := m.attempt(ctx, q, answer)
	if q.waits {
		traced, span := m.node.Telemetry.StartGet(ctx, m.keys.Cache)
		waiting, cancel := background.WithTimeout(traced, m.node.RemoteTimeout)
		defer cancel()
		patient := waiting
		if q.key != "" || q.inputs != nil {
			patient, cancel = context.WithTimeout(waiting, m.node.RemoteTimeout/patienceShare)
			defer cancel()
		}
		for retry := (background.Backoff{Max: retryPause}); q.waits; {
			if q.late {
				patient = waiting
			}
			m.wait(patient, q, progress, &retry)
			q.late, q.last = q.late || patient.Err() != nil, waiting.Err() != nil
			progress, err = m.attempt(ctx, q, answer)
		}
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", background.Cause(ctx), err)
		}
		span.End(err)
	}
	if err != nil || q.age > 0 {
		q.inputs.Refuse(m.keys.Full(cmp.Or(q.key, "*")), "could not be read within its bound")
	} else if q.old { // its invalidation has passed, or is lost
		q.inputs.Refuse(m.keys.Full(cmp.Or(q.key, "*")), "came from a mirror that has not caught up with Redis")
	}
	if err == nil && q.age > 0 {
		q.call.Taint(inflight.Staleness{Age: q.age, Reason: errs.ErrDisconnected})
	}
	return err
}

// wait does what the last attempt has asked for. It returns when another attempt may succeed, or ctx ends.
func (m *mirror) wait(ctx context.Context, q *query, progress <-chan struct{}, retry *background.Backoff) {
	switch {
	case q.asks:
		m.awaitFlight(ctx, q, retry)
	case q.fence:
		q.unfenced = m.node.Servers.FencePrimaries(ctx, m.scope.primaries())
		if q.fenced = q.unfenced == nil; !q.fenced && q.key == "" { // the mirror is about to lose its connection or to scan
			_ = background.Wait(ctx, progress)
		}
	default:
		_ = background.Wait(ctx, progress)
	}
}

// awaitFlight asks Redis for the key of a read. It pauses first if the last flight has failed or found a lease.
func (m *mirror) awaitFlight(ctx context.Context, q *query, retry *background.Backoff) {
	if q.flight == nil && ctx.Err() == nil && (q.unasked == nil || retry.Wait(ctx)) {
		m.locked(func() {
			if m.broken == nil {
				q.flight = m.ask(ctx, q.key)
			}
		})
	}
	if f := q.flight; f != nil && background.Wait(ctx, f.done) == nil {
		if q.flight, q.unasked = nil, f.err; f.err == nil {
			q.answered = f
		}
	}
}

// attempt is one try of await. If the read has to wait, it returns what is closed when the mirror has made progress.
func (m *mirror) attempt(ctx context.Context, q *query, answer func() error) (progress <-chan struct{}, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !q.attempted {
		q.barriers, q.attempted = m.barriers, true
	}
	q.waits, q.fence, q.asks, q.age, q.old = false, false, false, 0, false
	m.expire(localcache.Now())
	if err = m.broken; err == nil && q.answered == nil {
		if err = m.judgeAll(q); err == nil {
			err = answer()
		}
	}
	switch {
	case q.waits:
		if m.progress == nil {
			m.progress = make(chan struct{})
		}
	case err != nil:
		if m.stats.FailedReads++; ctx.Err() == nil && q.flags&readthrough.BypassRedis == 0 && m.broken == nil {
			m.failure, m.failedAt = err, localcache.Now()
		}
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
	errNoReply = errors.New("the server did not answer the read in time")
	errRescans = errors.New("the mirror is being scanned")
)

// judgeAll returns why the mirror's unmarked keys do not satisfy a read, or nil. The caller holds mu.
func (m *mirror) judgeAll(q *query) error {
	m.advance()
	c, unmarked := &m.coverage, m.stateOf(q.key)
	var cause error
	switch {
	case c.live && c.covers(q.key):
		behind := c.pushed < q.notBefore && (!q.fenced || c.pushed < q.began) // see readpolicy.Fresh
		placedAfter := m.fenced
		if q.inputs != nil { // a slot move ends only the inputs from before its flush
			placedAfter = max(placedAfter, c.flushed)
		}
		if !behind && c.placed >= q.notBefore && c.placed > min(placedAfter, q.began) {
			if q.asOf == 0 {
				q.marked, q.asOf = m.marked, unmarked.asOf
			}
			return nil
		}
		if m.servesStale(q, unmarked, q.failed()) {
			return nil
		}
		cause = cmp.Or(q.flightErr(), q.unfenced, m.stats.Err, errBehind)
		q.fence, q.asks = true, q.key != "" && (q.unfenced != nil || q.late)
	case m.usable(q, unmarked):
		if !q.prefersCurrent() || q.key == "" || !c.live || m.scope.checkTracked() != nil {
			return nil
		}
		cause, q.asks = errRescans, true
	default:
		untracked := m.scope.checkTracked()
		if m.servesStale(q, unmarked, untracked != nil || q.failed() || !q.picky && (q.late || m.unanswered)) {
			return nil
		}
		if cause = cmp.Or(untracked, m.stats.Err, errRescans); !errors.Is(untracked, tracking.ErrNoTracking) {
			cause = cmp.Or(q.flightErr(), cause)
		}
		q.asks = q.key != ""
		q.last = q.last || untracked != nil && (!q.asks || q.failed() || errors.Is(untracked, tracking.ErrNoTracking))
	}
	q.waits = !q.last
	return m.unavailable(cause)
}

// flightErr returns why no flight has answered the read, or nil if it has had none.
func (q *query) flightErr() error {
	if q.flight != nil {
		return cmp.Or(q.unasked, errNoReply)
	}
	return q.unasked
}

// prefersCurrent reports whether a read that has an old answer briefly tries for a current one. The result of a Compute can then be kept.
func (q *query) prefersCurrent() bool {
	return q.inputs != nil && q.unasked == nil && !q.late && !q.last
}

// failed reports whether Redis has not answered the read's last flight.
func (q *query) failed() bool { return q.unasked != nil && !errors.Is(q.unasked, ErrLeased) }

// judgeKey returns why the entry of a key with this mark does not satisfy a read, or nil. The caller holds mu.
func (m *mirror) judgeKey(q *query, key string, k *mark) error {
	if k == nil || k.asOf > q.began || q.asOf != 0 && k.serial > q.marked && k.asOf >= q.asOf {
		return nil
	}
	outdated := k.asOf <= k.written || k.answer != nil && *k.answer != m.table.find(key).content() // this node knows a later state
	if !outdated && m.usable(q, k.state) {
		if !q.prefersCurrent() || q.asOf == 0 || k.err != nil { // otherwise the key is being read again
			return nil
		}
	} else if !outdated && !k.leased && m.servesStale(q, k.state, k.err != nil || q.failed()) {
		return nil
	}
	longLease := k.leased && k.step == parked && k.asOf < localcache.Now().Add(-m.node.MaxStaleness)
	q.waits, q.fence = !q.last && !longLease, false
	if q.key != "" && q.waits && (m.coverage.incomplete() || q.late) && (!k.leased || k.step != parked || !m.coverage.live) {
		q.asks = !errors.Is(m.scope.checkTracked(), tracking.ErrNoTracking)
	}
	if k.err == nil && q.unasked != nil {
		return m.unavailable(fmt.Errorf("key %.100q: %w", key, q.unasked))
	}
	return m.unavailable(k.failure(key))
}

// usable reports whether a state that may have changed since is within the read's bound, and notes that the answer is old.
func (m *mirror) usable(q *query, s state) bool {
	if s.asOf < q.notBefore || s.passed < max(q.barriers, m.flushed) {
		return false
	}
	q.old = true
	return true
}

// servesStale reports whether Config.StaleLimit allows a state, and notes its age. A read after a fence, and a picky one, tries for
// a current state first, unless Redis is failing already.
func (m *mirror) servesStale(q *query, s state, failing bool) bool {
	now, triesFirst := localcache.Now(), !failing && (q.picky || s.passed < m.barriers)
	if m.staleLimit == 0 || q.flags&(readthrough.Bounded|readthrough.BypassL1) != 0 || triesFirst && !q.last ||
		s.passed < m.flushed || s.asOf < now.Add(-m.staleLimit) || errors.Is(q.unasked, ErrLeased) {
		return false
	}
	q.age = max(q.age, now.Sub(s.asOf), 1)
	return true
}

// unavailable is the error of a read that the mirror cannot answer.
func (m *mirror) unavailable(cause error) error {
	switch {
	case errors.Is(cause, ErrTooLarge) || errors.Is(cause, errs.ErrClosed):
		return cause
	case errors.Is(cause, ErrLeased) || errors.Is(cause, tracking.ErrNoTracking): // Redis itself is available
		return fmt.Errorf("%.0wnearcache: mirror %q: %w", errs.ErrUnavailable, m.keys.Cache, cause)
	}
	return m.node.Unavailable(m.keys.Cache, cause)
}
