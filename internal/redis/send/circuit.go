package send

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// ErrCircuitOpen is the error of a read that was not sent, because the server has just failed to reply.
var ErrCircuitOpen = errors.New("nearcache: Redis did not reply a moment ago")

// A Circuit is a circuit breaker for reads. Without it, every read in an outage would wait for its own timeout before it calls its loader.
type Circuit struct {
	timeout   time.Duration
	openUntil atomic.Int64 // 0 while closed
}

// Allow returns ErrCircuitOpen while reads should skip the server. It lets one read pass per timeout.
func (c *Circuit) Allow() error {
	until := c.openUntil.Load()
	if until == 0 {
		return nil
	}
	if now := localcache.Now(); int64(now) < until || !c.openUntil.CompareAndSwap(until, int64(now.Add(c.timeout))) {
		return ErrCircuitOpen
	}
	return nil
}

// IsOpen reports whether the server has not replied since a failure.
func (c *Circuit) IsOpen() bool { return c.openUntil.Load() != 0 }

// Close records that the server is reachable.
func (c *Circuit) Close() {
	if c.IsOpen() {
		c.openUntil.Store(0)
	}
}

func (c *Circuit) open() { c.openUntil.Store(int64(localcache.Now().Add(c.timeout))) }
