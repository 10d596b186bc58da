package readthrough

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// FailSafe keeps the last good value of each item.
type FailSafe interface {
	// Token is taken before a fetch, and is never 0. A later local write or deletion of the key voids it.
	Token(hash localcache.Key) uint64

	// Release must be called once for each token, after the last Observe with it.
	Release(hash localcache.Key, token uint64)

	// Observe records how a fetch or a load ended.
	Observe(Observation)

	// Peek returns what is remembered of a key.
	Peek(hash localcache.Key) LastGood

	// DropDeleted drops the values whose deletion this node has missed. It may ask Redis, and comes before they are served.
	DropDeleted(ctx context.Context, hashes []localcache.Key)
}

// LastGood is a result of FailSafe.Peek.
type LastGood struct {
	Value   erased.Value // empty if there is none
	Age     time.Duration
	Backoff error // the last failure, while the loader is to be spared

	// Doubtful means that Backoff may be the end of another reader's request.
	Doubtful bool

	// Only per-key tracking gives and needs proofs.
	ProvenUntil localcache.Instant // no deletion before this instant has outdated the value
	NeedsProof  bool               // a later deletion may have gone unnoticed while the tracking connection worked
}

// An Observation is a value, an absence or a failed load.
type Observation struct {
	Key              string
	Hash             localcache.Key
	Token            uint64
	Value            erased.Value
	Bytes            int64 // that Value references
	Absent           bool
	Err              error
	Doubtful         bool // Err is a timeout that may be a request's or the loader's own
	Loaded           bool // it comes from the source, not from Redis
	Fetched, Expires localcache.Instant

	Stored bool              // Redis has accepted the loaded value
	Fill   localcache.Token  // of the fetch
	Shard  *localcache.Shard // see l2.Reply.Shard
}

var errSlowLoad = errors.New("nearcache: Redis or the load took longer than FailSafe.SoftTimeout or the deadline of the read, and goes on")

// mayPause reports whether FailSafe.RetryAfter may keep this read from its loader. A read that takes no last good value
// would get the failure, which must not be another reader's.
func (r *read) mayPause(last LastGood) bool { return r.plan.fallsBack || !last.Doubtful }

// staysForLoad lifts FailSafe.SoftTimeout for a reader whose load would end with its call. If each such reader left
// early, a slow item would never be loaded.
func (r *read) staysForLoad() bool {
	b := &r.waiting.budget
	if b.fallBack == b.lastMoment || !r.borrow().Scoped() && !r.borrow().Busy() {
		return false
	}
	b.fallBack, r.plan.budget.fallBack = b.lastMoment, b.lastMoment
	return true
}

// fallbackReason returns why a last good value is the better answer for a slot, or nil.
func (r *read) fallbackReason(s *keyRead) error {
	if r.settle(s) {
		return nil
	}
	if r.flights.Done(s.flight) != nil {
		return errSlowLoad
	}
	o := &s.flight.Data.outcome
	if errors.Is(o.err, errs.ErrNotFound) || errors.Is(o.err, errs.ErrClosed) || o.wrongType || r.retries(s) {
		return nil
	}
	return o.err
}

// checkDeletions starts to look for missed deletions of the keys that fail-safe may answer. It does so once.
func (r *read) checkDeletions() {
	if r.waiting.checked != nil {
		return
	}
	var hashes []localcache.Key
	for i := range r.waiting.batch {
		s := &r.waiting.batch[i]
		if !r.plan.asksRedis || r.fallbackReason(s) == nil {
			continue
		}
		if !r.FailSafe.Peek(s.Hash).Value.Empty() {
			hashes = append(hashes, s.Hash)
		}
	}
	checked, failSafe := make(chan struct{}), r.FailSafe
	r.waiting.checked = checked
	if len(hashes) == 0 || !r.Scope.Go(r.borrow(), func(ctx context.Context) {
		defer close(checked)
		failSafe.DropDeleted(ctx, hashes)
	}) {
		close(checked)
	}
}

// fallBackFailed answers the slots whose flights failed. It waits for the check as long as the soft deadline allows,
// and longer for a value that needs a proof.
func (r *read) fallBackFailed() {
	if !r.plan.fallsBack || !slices.ContainsFunc(r.waiting.batch, func(s keyRead) bool { return r.fallbackReason(&s) != nil }) {
		return
	}
	r.checkDeletions()
	select {
	case <-r.waiting.checked:
	case <-at(r.plan.budget.fallBack):
	case <-r.ctx.Done():
		if !errors.Is(r.ctx.Err(), context.DeadlineExceeded) {
			return
		}
	}
	if withheld := r.fallBack(); withheld {
		select {
		case <-r.waiting.checked:
			r.fallBack()
		case <-r.ctx.Done():
		}
	}
}

// fallBackOverdue does not wait for the check: a Redis that has not answered by now counts as unreachable.
// A value that needs a proof is served when the check ends.
func (r *read) fallBackOverdue() {
	r.waiting.budget.dropFailSafe()
	r.checkDeletions()
	if withheld := r.fallBack(); withheld {
		r.waiting.proven = r.waiting.checked
	}
}

// fallBack answers the slots whose flights have failed or still run with their last good values.
// It reports whether it has withheld a value that the check may still prove.
func (r *read) fallBack() (withheld bool) {
	for i := range r.waiting.batch {
		s := &r.waiting.batch[i]
		reason := r.fallbackReason(s)
		if reason == nil {
			continue
		}
		last := r.FailSafe.Peek(s.Hash)
		if !r.mayServe(s.Key, last, r.plan.Began) {
			withheld = withheld || last.NeedsProof
			continue
		}
		r.caller.answeredEarly = r.caller.answeredEarly || r.flights.Done(s.flight) != nil
		r.watch.Check(s.Hash, last.Value)
		r.Counts.FailSafe.Add(1)
		r.plan.call.Taint(inflight.Staleness{Age: last.Age, Reason: reason})
		s.setAnswer(Result{Value: last.Value, Stale: true, Age: last.Age, Reason: reason})
	}
	return withheld
}

// mayServe reports whether there is a last good value, and the node knows enough about its deletions.
func (r *read) mayServe(key string, last LastGood, asked localcache.Instant) bool {
	switch {
	case last.Value.Empty():
		return false
	case last.ProvenUntil >= asked.Add(-r.Node.MaxStaleness):
		return true
	case last.NeedsProof:
		return false
	}
	// A read that must not ask Redis gets no value that needs the check.
	return r.plan.asksRedis || !r.Node.Pushes.MustCheck(r.Keys.Prefix, key, localcache.Now().Add(-last.Age))
}

// expectsFallback reports whether there is a last good value, and Redis can give any proof that it needs.
func (r *read) expectsFallback(f *flight) bool {
	last := r.FailSafe.Peek(f.Key)
	redisAnswers := r.plan.asksRedis && f.Data.reply.State != l2.Unavailable
	return !last.Value.Empty() && (!last.NeedsProof || redisAnswers)
}
