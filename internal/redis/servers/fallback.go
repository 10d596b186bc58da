package servers

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	fallbackDelay = time.Second            // how long a node that has lost its replica waits for another one
	fallbackRetry = 100 * time.Millisecond // the first backoff of connections to the primary
)

// fallbackLoop opens a tracking connection to the primary while no replica is followed, and closes it when one is.
func (rs *replicaSelector) fallbackLoop(ctx context.Context) {
	s, t := rs.primary, &rs.primary.Tracking
	backoff := background.Backoff{Min: fallbackRetry, Max: s.pool.maxBackoff()}
	var nextAttempt time.Time
	var noSourceSince time.Time
	var ignoredSince time.Time // the own connection went live or down during a switch, so L1 has not heard of it
	for ctx.Err() == nil {
		wait, own, followed := retryInterval, t.own.Load(), rs.followed.Load() != nil
		if own == nil || followed || s.Degraded() || s.Shard.Live() || !(*own).Status().Live {
			ignoredSince = time.Time{}
		} else if ignoredSince.IsZero() {
			ignoredSince = time.Now()
		}
		switch {
		case own != nil && (followed || !ignoredSince.IsZero() && time.Since(ignoredSince) >= retryInterval):
			t.own.Store(nil)
			closing, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout) // the user's dialer may hang
			_ = (*own).Close(closing)
			cancel()
			if wait = 0; !followed {
				rs.needPrimary.Store(true)
			}
		case followed, own != nil:
			noSourceSince = time.Time{}
		case noSourceSince.IsZero() && !rs.needPrimary.Load() && len(rs.known()) > 1:
			noSourceSince, wait = time.Now(), fallbackRetry
		case time.Now().Before(nextAttempt):
			wait = time.Until(nextAttempt)
		case rs.needPrimary.Load() || time.Since(noSourceSince) > fallbackDelay:
			if t.reopen(ctx) == nil {
				rs.needPrimary.Store(false)
				backoff.Reset()
			}
			wait = rand.N(backoff.Next())
			nextAttempt = time.Now().Add(wait)
		default:
			wait = fallbackRetry
		}
		if !rs.learnSlots(ctx) {
			wait = min(wait, fallbackRetry)
		}
		select {
		case <-time.After(wait):
		case <-rs.moved:
		case <-ctx.Done():
		}
	}
}
