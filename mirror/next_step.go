package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A nextStep is what a read does after an attempt.
type nextStep uint8

const (
	finish         nextStep = iota // the read returns its answer or its error
	awaitProgress                  // it waits until the mirror has read a batch of keys, or has ended a scan
	awaitReconnect                 // it pauses, because the tracking connection is down
	sendFence                      // it waits for the invalidations that are under way
	askRedis                       // it fetches its key itself
)

// A verdict is the result of one attempt. The zero verdict means that the answer is current.
type verdict struct {
	next nextStep
	old  bool          // the answer is within the staleness bound, but a key may have changed
	age  time.Duration // of a stale answer, or 0
	err  error         // why the mirror cannot answer now
}

// then returns the verdict of an answer that has passed v, and then met next.
func (v verdict) then(next verdict) verdict {
	next.age, next.old = max(v.age, next.age), v.old || next.old
	return next
}

var (
	errBehind  = errors.New("no heartbeat has confirmed the mirror within the staleness bound")
	errUnread  = errors.New("the key has changed, and has not been read again yet")
	errNoReply = errors.New("the server did not answer the read in time")
	errRescans = errors.New("the mirror is being scanned")
)

// The methods below only decide: they change neither the mirror nor the query. Their caller holds mu.

// judgeMirror decides whether a read can be answered, apart from the keys that are marked as changed: see judgeKey.
func (m *mirror) judgeMirror(q *query) verdict {
	onlyRedisAnswers := errors.Is(m.broken, ErrTooLarge) && q.key != ""
	switch {
	case m.broken != nil && !onlyRedisAnswers:
		return verdict{err: m.broken}
	case q.fetched != nil:
		return verdict{}
	case onlyRedisAnswers:
		return m.judgeWithoutCopy(q)
	}
	return m.judgeCopy(q)
}

// judgeWithoutCopy is for a read of one key while the mirror is too large.
func (m *mirror) judgeWithoutCopy(q *query) verdict {
	v := verdict{next: askRedis, err: m.broken}
	if q.patience == exhausted || q.fetchFailed() && !q.awaitsReturn() {
		v.next = finish
	}
	if err := q.unfetched(); err != nil {
		v.err = fmt.Errorf("%w; %w", m.broken, m.unavailable(err))
	}
	return v
}

// judgeCopy decides whether the copy is recent enough for a read.
func (m *mirror) judgeCopy(q *query) verdict {
	c, unmarked := &m.coverage, m.stateOf(q.key)
	isCovered := c.live && c.covers(q.key)
	if isCovered || q.inputs != nil && m.isVerified(q.key) {
		return m.judgeCovered(q, unmarked)
	}
	if !m.isWithinBound(q, unmarked) {
		return m.judgeUncovered(q, unmarked)
	}
	// With a StaleLimit, a Compute does not wait for a Redis that scans keep busy: see verifySoon.
	wantsFetch := q.prefersCurrent() && m.staleLimit == 0 && q.key != ""
	if wantsFetch && c.live && m.keyRange.checkTracked() == nil {
		return m.notYet(q, askRedis, errRescans)
	}
	return verdict{old: true}
}

// judgeCovered is for a copy that has lost no invalidation, but may lag behind Redis.
func (m *mirror) judgeCovered(q *query, s state) verdict {
	c, placedAfter := &m.coverage, m.barriers.lastFence
	// A slot move invalidates only the derived values that exist when it clears L1. A later one could use the copy from
	// before the move, and nothing would invalidate it. So its read needs a CLUSTER NODES reply from after that.
	if q.inputs != nil {
		placedAfter = max(placedAfter, c.flushed)
	}
	// After its own fence, a Fresh read accepts a watermark equal to its start: see causal.Fresh.
	hasPushes := c.pushed >= q.notBefore || q.fenced && c.pushed >= q.began
	hasSlotMoves := c.placed >= q.notBefore && c.placed > min(placedAfter, q.began)
	if hasPushes && hasSlotMoves {
		return verdict{}
	}
	if age := m.staleAge(q, s, q.fetchFailed()); age > 0 {
		return verdict{age: age}
	}
	cause := cmp.Or(q.unfetched(), q.fenceErr, m.stats.Err, errBehind)
	if q.key != "" && (q.fenceErr != nil || q.patience == late) {
		return m.notYet(q, askRedis, cause)
	}
	return m.notYet(q, sendFence, cause)
}

// judgeUncovered is for a copy that is too old for the read, and that needs a tracking connection or a scan.
func (m *mirror) judgeUncovered(q *query, s state) verdict {
	untracked := m.keyRange.checkTracked()
	redisFails := untracked != nil || q.fetchFailed()
	waitedEnough := !q.avoidsStale && (q.patience == late || m.unanswered)
	if age := m.staleAge(q, s, redisFails || waitedEnough); age > 0 {
		return verdict{age: age}
	}
	switch cause := cmp.Or(q.unfetched(), untracked, m.stats.Err, errRescans); {
	case errors.Is(untracked, tracking.ErrNoTracking):
		return m.notYet(q, finish, untracked)
	case untracked != nil && (q.key == "" || q.fetchFailed()) && !q.awaitsReturn():
		return m.notYet(q, finish, cause)
	case untracked != nil && q.key == "":
		return m.notYet(q, awaitReconnect, cause)
	case q.key == "":
		return m.notYet(q, awaitProgress, cause)
	default:
		return m.notYet(q, askRedis, cause)
	}
}

// judgeKey decides whether a key's entry is recent enough for a read. k is the key's mark, or nil if it has none.
func (m *mirror) judgeKey(q *query, key string, k *mark) verdict {
	if k == nil || q.precedes(k) {
		return verdict{}
	}
	breaksOwnWrite := k.asOf <= k.written
	goesBackInTime := k.answer != nil && *k.answer != m.table.find(key).content()
	if breaksOwnWrite || goesBackInTime {
		return m.waitForKey(q, key, k)
	}
	if m.isWithinBound(q, k.state) {
		// A derived value that used the old entry could not be cached. So a Compute waits for the new one.
		if q.prefersCurrent() && q.asOf != 0 && k.err == nil {
			return m.waitForKey(q, key, k)
		}
		return verdict{old: true}
	}
	if age := m.staleAge(q, k.state, k.err != nil || q.fetchFailed()); age > 0 && !k.leased {
		return verdict{age: age}
	}
	return m.waitForKey(q, key, k)
}

// waitForKey is the verdict for a read that may not use the entry of a marked key.
func (m *mirror) waitForKey(q *query, key string, k *mark) verdict {
	cause := keyError(key, cmp.Or(k.err, q.fetchErr))
	awaitsLease := k.leased && k.phase == parked
	if awaitsLease && k.asOf < localcache.Now().Add(-m.node.MaxStaleness) {
		return m.notYet(q, finish, cause)
	}
	redisIsQuicker := (m.coverage.incomplete() || q.patience == late) && (!awaitsLease || !m.coverage.live)
	if q.key != "" && redisIsQuicker && !errors.Is(m.keyRange.checkTracked(), tracking.ErrNoTracking) {
		return m.notYet(q, askRedis, cause)
	}
	return m.notYet(q, awaitProgress, cause)
}

// isWithinBound reports whether a read may use a state that Redis may have changed since. The state must be within the
// read's staleness bound, and newer than every fence before the read and every flush.
func (m *mirror) isWithinBound(q *query, s state) bool {
	return s.asOf >= q.notBefore && s.passed >= max(q.barriers, m.barriers.atFlush)
}

// staleAge returns the age of a stale state if Config.StaleLimit lets a read use it, or else 0. A read after a fence,
// or one that avoids stale answers, first tries for a current state, unless Redis is already failing.
func (m *mirror) staleAge(q *query, s state, failing bool) time.Duration {
	now := localcache.Now()
	accepts := m.staleLimit > 0 && q.flags&(readpolicy.Bounded|readpolicy.BypassL1) == 0
	triesFirst := (q.avoidsStale || s.passed < m.barriers.count) && !failing && (q.patience != exhausted || q.hasty)
	tooOld := s.passed < m.barriers.atFlush || s.asOf < now.Add(-m.staleLimit)
	if !accepts || triesFirst || tooOld || errors.Is(q.fetchErr, ErrLeased) {
		return 0
	}
	return max(now.Sub(s.asOf), 1)
}

// notYet is the verdict for a read that the mirror cannot answer now. The read takes the next step if it may still wait.
func (m *mirror) notYet(q *query, next nextStep, cause error) verdict {
	if q.patience == exhausted {
		next = finish
	}
	return verdict{next: next, err: m.unavailable(cause)}
}

// unavailable is the error of a read that the mirror cannot answer. It needs no lock.
func (m *mirror) unavailable(cause error) error {
	switch {
	case errors.Is(cause, ErrTooLarge) || errors.Is(cause, errs.ErrClosed):
		return cause
	case errors.Is(cause, ErrLeased) || errors.Is(cause, tracking.ErrNoTracking): // Redis itself is available
		return fmt.Errorf("%.0wnearcache: mirror %q: %w", errs.ErrUnavailable, m.keys.Cache, cause)
	}
	return m.node.Unavailable(m.keys.Cache, cause)
}
