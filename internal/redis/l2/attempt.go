package l2

import (
	"context"
	"strings"
)

// An Attempt ends when the redelivery loop has done what is possible now: the queue is empty, or a pass that began
// after the request has failed or delivered nothing. The zero Attempt has nothing to deliver.
type Attempt struct{ stalled, loopEnded <-chan struct{} }

// Wait returns when the attempt or ctx has ended.
func (a Attempt) Wait(ctx context.Context) {
	if a.stalled == nil {
		return
	}
	select {
	case <-a.stalled:
	case <-a.loopEnded:
	case <-ctx.Done():
	}
}

// Attempt starts a pass at once if an invalidation under the prefix is pending.
func (u *Undelivered) Attempt(prefix string) Attempt {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.ended == nil || !u.pendsUnder(prefix) {
		return Attempt{}
	}
	stalled := make(chan struct{})
	u.attempts = append(u.attempts, stalled)
	u.wake.Give()
	return Attempt{stalled: stalled, loopEnded: u.ended}
}

// pendsUnder reports whether the queue covers a key under the prefix. The caller holds the lock.
func (u *Undelivered) pendsUnder(prefix string) bool {
	for key := range u.keys {
		if strings.HasPrefix(key, prefix) {
			return true
		}
	}
	for other := range u.prefixes {
		if strings.HasPrefix(other, prefix) || strings.HasPrefix(prefix, other) {
			return true
		}
	}
	return false
}

// takeAttempts returns the channels of the attempts that were requested since the last call.
func (u *Undelivered) takeAttempts() []chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	attempts := u.attempts
	u.attempts = nil
	return attempts
}

type attemptKey struct{}

// forAttempts returns the context of a pass. If an attempt waits, the pass also reads from a server that has just
// failed. A tagged item's key must be read first, and there may be no later pass.
func forAttempts(ctx context.Context, attempts []chan struct{}) context.Context {
	if len(attempts) == 0 {
		return ctx
	}
	return context.WithValue(ctx, attemptKey{}, true)
}

func inAttempt(ctx context.Context) bool { return ctx.Value(attemptKey{}) != nil }
