// Package background has helpers for a client's goroutines: starting and stopping them, waiting, backoff, and contexts
// that outlive a call.
package background

import (
	"context"
	"fmt"
)

// A Group is a set of goroutines that are stopped together. Calls of Start and Stop must not overlap. The zero Group is
// ready.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   []chan struct{}
}

// Start calls run on a new goroutine. Stop cancels its context.
func (b *Group) Start(run func(context.Context)) {
	if b.cancel == nil {
		b.ctx, b.cancel = context.WithCancel(context.Background())
	}
	done := make(chan struct{})
	b.done = append(b.done, done)
	go func() {
		defer close(done)
		run(b.ctx)
	}()
}

// Len returns how many goroutines were started.
func (b *Group) Len() int { return len(b.done) }

// Stop cancels the goroutines, and waits until all have returned. The user's code, such as a codec, may delay them. If
// ctx ends first, the error wraps its cause.
func (b *Group) Stop(ctx context.Context) error {
	if b.cancel == nil {
		return nil
	}
	b.cancel()
	for _, done := range b.done {
		if err := Wait(ctx, done); err != nil {
			return fmt.Errorf("nearcache: work in the background is still running: %w", err)
		}
	}
	return nil
}
