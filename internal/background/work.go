package background

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// Work counts the goroutines that run loaders and finish writes, so that Close can wait for them and, in the end, cancel the loaders.
type Work struct {
	ended error // what the contexts of the loads end with

	mu      sync.Mutex
	running int
	closed  bool
	idle    chan struct{} // closed by the last End after Close
	ctx     context.Context
	cancel  context.CancelCauseFunc
}

// Init is called once, before anything else. The contexts of the loads end with ended, at the latest when those of the loads within end, which may be nil.
func (l *Work) Init(within *Work, ended error) {
	parent := context.Background()
	if within != nil {
		parent = within.ctx
	}
	l.idle, l.ended = make(chan struct{}), ended
	l.ctx, l.cancel = WithCancelCause(parent)
}

// Begin reports false if the client is closed.
func (l *Work) Begin() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.running++
	return true
}

// More is begin for what somebody who has begun starts, and who has not ended yet.
func (l *Work) More() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running++
}

// End ends what Begin or More has begun.
func (l *Work) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running--
	if l.closed && l.running == 0 {
		close(l.idle)
	}
}

// Close returns once no load and no write runs. When ctx ends before, the loads are cancelled, and given up if they have not ended after a while.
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
	// A load that is cut off here would leave its lease behind, and the fleet would wait for its end.
	select {
	case <-l.idle:
	case <-time.After(while):
	}
	return fmt.Errorf("nearcache: loads were still running and have been cancelled: %w", Cause(ctx))
}

// WithValues returns a context that has the values of ctx, and ends when the work is cancelled.
func (l *Work) WithValues(ctx context.Context) context.Context { return &attached{ctx, l.ctx} }

// Attach is WithValues with a cancel function. Released modules may call it: see scripts/boundary.
func (l *Work) Attach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(l.WithValues(ctx))
}

type attached struct {
	values          context.Context // first, because package reqctx follows it as the parent
	context.Context                 // of the work
}

// Value asks the work's context first. That context has only the key by which package context finds its cancellation.
func (a *attached) Value(key any) any {
	if own := a.Context.Value(key); own != nil {
		return own
	}
	return a.values.Value(key)
}
