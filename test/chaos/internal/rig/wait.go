package rig

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Patience is more than any call of the library takes; what takes longer hangs.
const Patience = 30 * time.Second

// WriteTimeout bounds one write; what takes longer is unknown. It is more than the library's own.
const WriteTimeout = 2 * time.Second

// Retry calls try until it succeeds, for at most twice Patience. A fault or the audit may have cut a connection, or a busy machine may exceed a timeout.
func Retry(ctx context.Context, try func() error) error {
	for deadline := time.Now().Add(2 * Patience); ; time.Sleep(10 * time.Millisecond) {
		if err := try(); err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
	}
}

// UntilAcknowledged tries until it has succeeded: invalidating twice does no harm. After a while it gives up, and the key stays as it is
// until the writer comes by again.
func UntilAcknowledged(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	for {
		attempt, cancel := context.WithTimeout(ctx, WriteTimeout)
		err := try(attempt)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// TogetherAtOnce is how many reads of an audit are under way at a time. On a busy machine thousands of round trips take minutes one after the other.
const TogetherAtOnce = 64

// Together calls do for each of n keys, for many at a time, and returns the first error. After an error it begins no more.
func Together(n int, do func(key int) error) error {
	var next atomic.Int64
	var failure atomic.Pointer[error]
	var all sync.WaitGroup
	for range min(n, TogetherAtOnce) {
		all.Go(func() {
			for key := int(next.Add(1)) - 1; key < n && failure.Load() == nil; key = int(next.Add(1)) - 1 {
				if err := do(key); err != nil {
					failure.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	all.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}
