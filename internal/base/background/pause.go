package background

import (
	"context"
	"sync"
	"time"
)

// Pause sleeps for a duration. If ctx ends first, it returns Cause(ctx).
func Pause(ctx context.Context, while time.Duration) error {
	select {
	case <-time.After(while):
		return nil
	case <-ctx.Done():
		return Cause(ctx)
	}
}

// Wait waits until done is closed. If ctx ends first, it returns Cause(ctx).
func Wait(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return Cause(ctx)
	}
}

// AfterFunc is time.AfterFunc, except that stop waits for a call that has started. stop may be called more than once.
func AfterFunc(delay time.Duration, do func()) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(done)
		do()
	})
	return sync.OnceFunc(func() {
		if !timer.Stop() {
			<-done
		}
	})
}
