package servers

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	fallbackDelay = time.Second            // how long a node that has lost its replica waits for another one
	fallbackRetry = 100 * time.Millisecond // the first backoff between attempts to track the primary
)

// A fallbackState says where the invalidations of a primary come from, with FollowReplicas.
type fallbackState string

const (
	onPrimary       fallbackState = "on the primary"      // the primary's tracking connection is in use
	leavingPrimary  fallbackState = "leaving the primary" // a replica took over: close the primary's tracker
	onReplica       fallbackState = "on a replica"
	awaitingReplica fallbackState = "awaiting a replica"   // no invalidations: a replica may still take over
	connecting      fallbackState = "connecting"           // no invalidations: track the primary now
	backingOff      fallbackState = "backing off"          // no invalidations: the last attempt was recent
	replacingOwn    fallbackState = "replacing the source" // L1 ignores the primary's tracker: reopen it
)

// sourceFacts is a snapshot of where a primary's invalidations come from. fallbackLoop decides its next step from it.
type sourceFacts struct {
	followed        bool // a replica delivers the invalidations
	hasOwn          bool // the primary has its own tracking connection
	ownIgnored      bool // the primary's tracking connection is live, but L1 missed that event during a switch
	needPrimary     bool // no replica may take over until the primary has been tracked again
	severalReplicas bool
}

// A fallback holds the timers of fallbackLoop. They and the sourceFacts determine the fallbackState.
type fallback struct {
	ignoredSince  time.Time // since when L1 has ignored the primary's live tracking connection, or zero
	awaitingSince time.Time // since when the node has waited for another replica, or zero
	nextAttempt   time.Time
	backoff       background.Backoff
}

// next returns the current state, and how long to wait before looking again. The wait is 0 for a state in which
// fallbackLoop must act.
func (f *fallback) next(facts sourceFacts, now time.Time) (fallbackState, time.Duration) {
	if !facts.ownIgnored {
		f.ignoredSince = time.Time{}
	} else if f.ignoredSince.IsZero() {
		f.ignoredSince = now
	}
	switch {
	case facts.followed && facts.hasOwn:
		return leavingPrimary, 0
	case facts.ownIgnored && now.Sub(f.ignoredSince) >= retryInterval:
		return replacingOwn, 0
	case facts.followed:
		f.awaitingSince = time.Time{}
		return onReplica, retryInterval
	case facts.hasOwn:
		f.awaitingSince = time.Time{}
		return onPrimary, retryInterval
	}
	return f.withoutSource(facts, now)
}

func (f *fallback) withoutSource(facts sourceFacts, now time.Time) (fallbackState, time.Duration) {
	hasAwaited := !f.awaitingSince.IsZero()
	switch {
	case !hasAwaited && !facts.needPrimary && facts.severalReplicas:
		f.awaitingSince = now
		return awaitingReplica, fallbackRetry
	case now.Before(f.nextAttempt):
		return backingOff, f.nextAttempt.Sub(now)
	case hasAwaited && !facts.needPrimary && now.Sub(f.awaitingSince) <= fallbackDelay:
		return awaitingReplica, fallbackRetry
	}
	return connecting, 0
}

// attempted records the result of an attempt to track the primary, and returns the delay before the next attempt.
func (f *fallback) attempted(err error, now time.Time) time.Duration {
	if err == nil {
		f.backoff.Reset()
	}
	delay := rand.N(f.backoff.Next())
	f.nextAttempt = now.Add(delay)
	return delay
}

// fallbackLoop opens a tracking connection to the primary while no replica is followed, and closes it when one is.
func (rs *replicaSelector) fallbackLoop(ctx context.Context) {
	t := &rs.primary.Tracking
	f := fallback{backoff: background.Backoff{Min: fallbackRetry, Max: rs.pool.maxBackoff()}}
	for ctx.Err() == nil {
		state, wait := f.next(rs.sourceFacts(), time.Now())
		switch state {
		case leavingPrimary:
			t.dropOwnSource(ctx)
		case replacingOwn:
			t.dropOwnSource(ctx)
			rs.requirePrimary()
		case connecting:
			err := t.reopen(ctx)
			if err == nil {
				rs.needPrimary.Store(false)
			}
			wait = f.attempted(err, time.Now())
		}
		slotsKnown := rs.learnSlots(ctx)
		if !slotsKnown {
			wait = min(wait, fallbackRetry)
		}
		select {
		case <-time.After(wait):
		case <-rs.moved:
		case <-ctx.Done():
		}
	}
}

func (rs *replicaSelector) sourceFacts() sourceFacts {
	s := rs.primary
	own, followed := s.Tracking.ownSource(), rs.follows()
	unprotected := !followed && !s.Degraded() && !s.Shard.Live()
	return sourceFacts{
		followed:        followed,
		hasOwn:          own != nil,
		ownIgnored:      own != nil && unprotected && own.Status().Live,
		needPrimary:     rs.needPrimary.Load(),
		severalReplicas: len(rs.known()) > 1,
	}
}
