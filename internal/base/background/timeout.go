package background

import (
	"context"
	"time"
)

// WithDeadline is context.WithDeadline for a caller's context, which a framework may reuse once the call has returned.
func WithDeadline(parent context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	return withDeadline(parent, deadline, nil)
}

// WithTimeout is WithDeadline for a duration.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return withDeadline(parent, time.Now().Add(timeout), nil)
}

// WithTimeoutCause is WithTimeout with a cause that the library sets. Cause returns it unchanged.
func WithTimeoutCause(parent context.Context, timeout time.Duration, cause error) (context.Context, context.CancelFunc) {
	return withDeadline(parent, time.Now().Add(timeout), own(cause))
}

// withDeadline puts a cancelCtx between the parent and the deadline. When a context's timer fires, it wakes the
// waiters, and only then calls Value on its parent. The call may have returned by then, and a framework may be reusing
// the parent. The cancelCtx answers that lookup instead.
func withDeadline(parent context.Context, deadline time.Time, cause error) (context.Context, context.CancelFunc) {
	if parent.Done() == nil {
		return context.WithDeadlineCause(parent, deadline, cause)
	}
	between, release := context.WithCancel(parent)
	ctx, cancel := context.WithDeadlineCause(between, deadline, cause)
	return ctx, func() {
		cancel()
		release()
	}
}
