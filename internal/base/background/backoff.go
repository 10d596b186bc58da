package background

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"
)

// A Backoff doubles a delay with each consecutive failure. The zero value doubles from 10 ms to 1 s.
type Backoff struct {
	Min, Max time.Duration
	failures int
}

// After returns the delay after a number of consecutive failures, without jitter.
func (b *Backoff) After(failures int) time.Duration {
	delay, limit := cmp.Or(b.Min, 10*time.Millisecond), cmp.Or(b.Max, time.Second)
	if shift := max(failures-1, 0); delay <= limit>>shift {
		return delay << shift
	}
	return limit
}

// Next counts a failure and returns its delay, without jitter.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return b.After(b.failures)
}

// Wait counts a failure and sleeps for its delay, with jitter. It reports false if ctx has ended.
func (b *Backoff) Wait(ctx context.Context) bool { return Pause(ctx, Jitter(b.Next())) == nil }

// Reset records a success.
func (b *Backoff) Reset() { b.failures = 0 }

// Delay returns the default delay after a number of consecutive failures, with jitter. It suits the callbacks of client libraries.
func Delay(failures int) time.Duration { return Jitter(new(Backoff).After(failures)) }

// Jitter returns a random time between half of delay and delay, so that the nodes of a fleet do not retry together.
func Jitter(delay time.Duration) time.Duration { return delay - rand.N(delay/2+1) }
