package readpolicy

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Policy says what reads do while the tracking connection is down.
type Policy int

// The policies, in the order of Options.OnDisconnect.
const (
	AskRedis Policy = iota
	ServeStale
	Fail
)

// Rules are Options.OnDisconnect and Options.StaleLimit.
type Rules struct {
	OnDisconnect Policy
	StaleLimit   time.Duration
}

// A Query is the freshness that a reader asks for.
type Query struct {
	Began localcache.Instant
	// The answer must include every write that was acknowledged before NotBefore. localcache.Never means that L1 must
	// not answer.
	NotBefore localcache.Instant
	Bounded   bool // the caller chose the bound, so OnDisconnect must not relax it
	Ordered   bool // the context has a loadcall.Mark, so further reads have the same NotBefore
	Spaced    bool // the read follows a message, so its fence waits for a turn: see servers.Server.AwaitTurn
	Offline   bool // the read skips Redis: no fence, and no failure in an outage
	ForWrite  bool // the read is part of a write, so the policy Fail does not apply
	Patient   bool // FallsBack applies, and the read can wait for a fence: see Outwait
	Failed    bool // the read has failed, so it looks for a stale answer: see FallsBack
}

// FallsBack reports whether ServeStale may answer a failed read although the tracking connection counts as live. The
// caller then sets q.Failed, and looks at L1 again. The read must not be a loader's or a Compute's.
//
// It takes more than RemoteTimeout to notice that Redis hangs. Until then, other reads are hits within the staleness
// bound. A handler's or a session's read cannot use that bound, so it would fail where they succeed.
//
// The read gets a stale answer only from a server that is late: see servers.Server.IsLate.
func (r *Rules) FallsBack(q *Query) bool {
	return r.OnDisconnect == ServeStale && q.Ordered && !q.Offline && q.acceptsOlder()
}

// ErrLate is in the error of a Patient read's fence, unless that has failed only because the read was short of time.
var ErrLate = errors.New("nearcache: invalidations are late")

// Outwait runs a brief fence of s. If that was too brief, a Patient read waits on. Such a read must not fetch or load
// while Redis may hang, because that can evict the entry that ServeStale needs, for all readers.
func (q *Query) Outwait(ctx context.Context, s *servers.Server, brief func(context.Context) error) error {
	if q.Spaced {
		s.AwaitTurn(ctx)
	}
	asked := localcache.Now()
	err := brief(ctx)
	if !q.Patient || servers.Fenced(err) {
		return err
	}
	if !errors.Is(err, tracking.ErrLinkDown) {
		err = s.FenceUntilLate(ctx, asked)
	}
	if servers.Fenced(err) || send.Expired(ctx) && !s.IsLate(asked) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrLate, err)
}

func (q *Query) acceptsOlder() bool { return !q.Bounded && q.NotBefore != localcache.Never }

// WantsFence reports whether a fence of s can turn the result of a lookup into a hit, and is expected to be quick
// enough to wait for.
func (q *Query) WantsFence(s *servers.Server, result localcache.Result) bool {
	if result != localcache.Stale || q.NotBefore == localcache.Never || q.Offline || q.Failed {
		return false
	}
	bound := q.Began.Sub(q.NotBefore)
	if q.Ordered {
		bound = causal.Fresh // a fence is worth as much as for Fresh, because it serves all reads with that mark
	}
	return s.FenceIsPrompt(bound) || q.Patient && s.FenceIsOverdue()
}

// A Reader repeats lookups in one view of L1, and applies the Rules.
type Reader[V any] struct {
	*Rules
	View     View[V]
	Refilled bool // the node refills L1 after a reconnect

	LookedAgain atomic.Uint64
	Bypassed    atomic.Uint64 // reads that went to Redis because the tracking connection was down
}

// Look repeats a lookup. It counts the repetition, so that statistics can show one result per read.
func (r *Reader[V]) Look(k localcache.Key, now, notBefore localcache.Instant) (found *V, result localcache.Result) {
	r.LookedAgain.Add(1)
	return r.View.Get(k, now, notBefore)
}

// LookAgain continues after a lookup that was not a hit. It calls fence if L1 has the entry but the watermark is too
// old, and a fence is worth the wait: see WantsFence. It applies OnDisconnect if the tracking connection is down. The
// server s must own the key, and not be degraded.
//
// If the answer is older than q asks for, asOf is the time up to which it is known to be current. Otherwise asOf is 0.
func (r *Reader[V]) LookAgain(s *servers.Server, k localcache.Key, q Query, found *V, result localcache.Result, fence func() error) (_ *V, _ localcache.Result, asOf localcache.Instant, err error) {
	var unfenced error
	if q.WantsFence(s, result) {
		if unfenced = fence(); unfenced == nil {
			// After its own fence, a Fresh read accepts a watermark equal to its start: see causal.Fresh.
			found, result = r.Look(k, localcache.Now(), min(q.NotBefore, q.Began))
		} else if servers.Fenced(unfenced) {
			found, result = r.Look(k, localcache.Now(), q.NotBefore)
		}
	}
	// The fence may report a lost connection a moment before the shard is marked as down.
	linked := s.Shard.Live() && !errors.Is(unfenced, tracking.ErrLinkDown)
	late := errors.Is(unfenced, ErrLate) || q.Failed && s.IsLate(q.Began)
	switch {
	case r.OnDisconnect == ServeStale && r.Refilled && result == localcache.Miss:
		found, result, asOf = r.lookBack(s, k, q)
	case late && result == localcache.Stale && q.acceptsOlder():
		// The limit counts from the start of the read, as it does for a read that has not waited.
		if found, result = r.Look(k, localcache.Now(), q.Began.Add(-r.StaleLimit)); result == localcache.Hit {
			asOf = s.Shard.AsOf()
		}
	case linked:
	case r.OnDisconnect == Fail && !q.Offline && !q.ForWrite && !s.Tracking.Switching():
		return nil, localcache.Miss, 0, errs.ErrDisconnected
	case r.OnDisconnect != ServeStale && result != localcache.Hit:
		r.Bypassed.Add(1)
	case r.OnDisconnect == ServeStale && result == localcache.Stale && q.acceptsOlder():
		now := localcache.Now()
		if found, result = r.Look(k, now, now.Add(-r.StaleLimit)); result == localcache.Hit {
			asOf = s.Shard.AsOf()
		}
	}
	return found, result, asOf, nil
}

// lookBack finds an entry from before the last disconnect that has not been refilled yet.
func (r *Reader[V]) lookBack(s *servers.Server, k localcache.Key, q Query) (found *V, result localcache.Result, asOf localcache.Instant) {
	if !s.Shard.Keeps() {
		return nil, localcache.Miss, 0
	}
	notBefore := q.NotBefore
	if q.acceptsOlder() {
		notBefore = min(notBefore, q.Began.Add(-r.StaleLimit))
	}
	found, asOf = r.View.GetKept(k, s.Shard, q.Began, notBefore)
	switch {
	case found == nil:
		return nil, localcache.Miss, 0
	case asOf >= q.NotBefore:
		asOf = 0
	}
	return found, localcache.Hit, asOf
}
