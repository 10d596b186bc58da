package servers

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A limit is context.WithTimeout for round trips. Its timer starts when somebody waits for its end, which is seldom: a connection that one caller has to itself is told
// the deadline.
type limit struct {
	context.Context // the caller's
	deadline        time.Time
	start           sync.Once
	timed           atomic.Pointer[timed] // nil until somebody waits
}

type timed struct {
	context.Context
	cancel context.CancelFunc
}

// limited returns a context that ends after a time, and with ctx. The caller calls end.
func limited(ctx context.Context, after time.Duration) *limit {
	l := &limit{Context: ctx, deadline: time.Now().Add(after)}
	if sooner, ok := ctx.Deadline(); ok && sooner.Before(l.deadline) {
		l.deadline = sooner
	}
	return l
}

func (l *limit) Deadline() (deadline time.Time, ok bool) { return l.deadline, true }

func (l *limit) Done() <-chan struct{} {
	l.start.Do(func() {
		ctx, cancel := context.WithDeadline(l.Context, l.deadline)
		l.timed.Store(&timed{ctx, cancel})
	})
	return l.timed.Load().Done()
}

// Err is nil until Done is closed, as for every context. So the clock does not matter while nobody has asked for Done.
func (l *limit) Err() error { return l.inner().Err() }

func (l *limit) Value(key any) any { return l.inner().Value(key) }

func (l *limit) inner() context.Context {
	if t := l.timed.Load(); t != nil {
		return t
	}
	return l.Context
}

func (l *limit) end() {
	if t := l.timed.Load(); t != nil {
		t.cancel()
	}
}
