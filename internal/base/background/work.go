package background

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Work counts the goroutines that run loaders and finish writes, so that Close can wait for them, and cancel them after
// a timeout.
type Work struct {
	ended error // the cause with which Close cancels the work's context

	mu      sync.Mutex
	running int
	closed  bool
	idle    chan struct{} // closed by the last End after Close
	isIdle  bool          // idle is closed
	ctx     context.Context
	cancel  context.CancelCauseFunc
}

// Init must be called once, before any other method. within may be nil. Otherwise, canceling the tasks of within
// cancels these tasks too. ended is the cause with which Close cancels them.
func (l *Work) Init(within *Work, ended error) {
	parent := context.Background()
	if within != nil {
		parent = within.ctx
	}
	l.idle, l.ended = make(chan struct{}), ended
	l.ctx, l.cancel = WithCancelCause(parent)
}

// Begin counts one more task, which must call End. After Close, it counts nothing and reports false.
func (l *Work) Begin() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.running++
	return true
}

// More is Begin for a task that must run even after Close. Close waits for it if a running task has started it.
func (l *Work) More() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running++
}

// End marks a task of Begin or More as finished.
func (l *Work) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running--
	if l.closed && l.running == 0 && !l.isIdle {
		l.isIdle = true
		close(l.idle)
	}
}

// Close waits until all tasks have ended. If ctx ends first, it cancels them, waits for at most the duration while, and
// returns an error.
func (l *Work) Close(ctx context.Context, while time.Duration) error {
	l.mu.Lock()
	l.closed = true
	idle := l.running == 0
	l.mu.Unlock()
	defer l.cancel(l.ended)
	if idle || Wait(ctx, l.idle) == nil {
		return nil
	}
	l.cancel(l.ended)
	// Give the canceled loads time to release their leases. Otherwise other nodes would wait until the leases expire.
	select {
	case <-l.idle:
	case <-time.After(while):
	}
	return fmt.Errorf("nearcache: loads were still running and have been cancelled: %w", Cause(ctx))
}

// Cancel cancels the tasks, and does not wait for them.
func (l *Work) Cancel() { l.cancel(l.ended) }

// WithValues returns a context that has the values of ctx, and ends when the work is cancelled.
func (l *Work) WithValues(ctx context.Context) context.Context { return &attached{ctx, l.ctx} }

// A Transparent is a context of this library that has exactly the values of another context, so that package reqctx
// can list them.
type Transparent interface {
	context.Context
	ValuesSource() context.Context
}

type attached struct {
	values          context.Context
	context.Context // the work's context, for cancellation
}

// ValuesSource implements Transparent.
func (a *attached) ValuesSource() context.Context { return a.values }

// Value asks the work's context first. That context answers only the private key with which package context finds a
// cancelable parent.
func (a *attached) Value(key any) any {
	if own := a.Context.Value(key); own != nil {
		return own
	}
	return a.values.Value(key)
}
