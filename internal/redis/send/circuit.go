package send

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// ErrCircuitOpen is the error of a read that was not sent, because the server has just failed to reply.
var ErrCircuitOpen = errors.New("nearcache: Redis did not reply a moment ago")

// A Circuit is a circuit breaker for reads.
// Without it, every read in an outage would wait for its own timeout before it calls its loader.
type Circuit struct {
	timeout   time.Duration
	probe     func(key string) // must not block
	nextProbe atomic.Int64     // 0 while closed
}

// Allow returns ErrCircuitOpen while reads should skip the server. Once per timeout it probes the server in the
// background, with a key beside the given one.
func (c *Circuit) Allow(key string) error {
	next := c.nextProbe.Load()
	if next == 0 {
		return nil
	}
	now := localcache.Now()
	if int64(now) >= next && c.nextProbe.CompareAndSwap(next, int64(now.Add(c.timeout))) {
		c.probe(key)
	}
	return ErrCircuitOpen
}

// IsOpen reports whether the server has not replied since a failure.
func (c *Circuit) IsOpen() bool { return c.nextProbe.Load() != 0 }

// Close records that the server is reachable.
func (c *Circuit) Close() {
	if c.IsOpen() {
		c.nextProbe.Store(0)
	}
}

func (c *Circuit) open() { c.nextProbe.CompareAndSwap(0, int64(localcache.Now())) }

// probeCircuit makes a read whose reply closes the circuit.
func (c *Client) probeCircuit(key string) {
	absent := c.AbsentKey(key)
	c.fetches.spawn(func() { c.fetchOne(context.Background(), fetch{key: absent, exclusive: c.hasExclusive()}) })
}
