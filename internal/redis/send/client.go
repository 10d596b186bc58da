// Package send sends commands to one Redis server. It applies the timeout, follows redirections, batches commands, and records which requests the server refuses.
//
// A read is retried after a network error. A deletion is repeated on a broken connection.
// Any other write is sent again only if no server has executed it: a second attempt might undo another node's later write.
package send

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/settings"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A Router knows the other servers of a node.
type Router interface {
	Slotted() bool              // the keys of one command must share a slot
	Redirector() rueidis.Client // finds a key's server by itself; nil if there is only one server
	Refresh()                   // the topology may have changed; it must not block
	IsClosed() bool
}

// A Config describes a Client.
type Config struct {
	settings.Settings
	Address      string
	Redis        rueidis.Client // nil without Redis
	Pinned       *conn.Pinned   // the connections of a primary; otherwise nil
	Replica      bool           // failed reads are not retried, because the primary answers sooner
	SharedOnly   bool           // no command gets an exclusive connection
	LongestWrite time.Duration  // bounds a large write that goes on without its caller
	Unreachable  func() bool    // reports whether the tracking connection is down too
	Silent       func() bool    // reports whether its heartbeats are unanswered too; may be nil
	CacheOf      func(key string) (prefix string)
	AbsentKey    func(key string) string // returns a key that does not exist, with the same slot and prefix
	Router       Router
}

// A Client sends commands to one server. All methods may be called from any goroutine.
type Client struct {
	Config
	Name     telemetry.Server
	Circuit  Circuit
	Refusals Refusals
	Batches  Sizer

	batcher    batcher
	fetches    fetchQueue
	inFlight   atomic.Int32  // round trips
	exclusive  atomic.Int32  // see AcquireExclusive
	usual      atomic.Int64  // see UsualRoundTrip
	slowUntil  atomic.Int64  // a write has timed out less than one Timeout ago
	largeUntil atomic.Int64  // see expectsLarge
	retries    chan struct{} // a semaphore: see retryExclusive
}

// New returns a client. It does not connect.
func New(config Config) *Client {
	c := &Client{Config: config, Name: telemetry.ParseServer(config.Address), retries: make(chan struct{}, maxRetries)}
	c.Circuit.timeout, c.Batches.timeout, c.Refusals.config = c.RemoteTimeout, c.RemoteTimeout, &c.Config
	c.fetches.send, c.Circuit.probe = c.fetchQueued, c.probeCircuit
	if c.Pinned != nil {
		c.batcher.Client = c.Redis
	}
	return c
}

// Close closes the connections, and fails the fetches that still wait.
func (c *Client) Close() {
	if c.Redis != nil {
		c.Redis.Close()
	}
	c.fetches.close()
}

// Healthy reports whether the server has lately answered, refused nothing and had no large value.
// Unlike Refusals.Allow, it uses up no attempt.
func (c *Client) Healthy() bool {
	return c.Redis != nil && !c.Circuit.IsOpen() && !c.Refusals.active.Load() && !c.isSlow() && !c.expectsLarge()
}

func (c *Client) isSlow() bool { return int64(localcache.Now()) < c.slowUntil.Load() }
func (c *Client) markSlow()    { c.slowUntil.Store(int64(localcache.Now().Add(c.RemoteTimeout))) }

// RoundTrip calls do with the timeout and a span, and redacts its error. A nil reply is no error.
func (c *Client) RoundTrip(ctx context.Context, operation string, commands int, do func(context.Context) error) error {
	c.inFlight.Add(1)
	defer c.inFlight.Add(-1)
	if ctx.Done() != nil {
		ctx = conn.WithPromptCancel(ctx)
	}
	timeout := withLazyTimeout(ctx, c.timeoutFor(ctx))
	defer timeout.cancel()
	traced, span := c.Telemetry.StartRedis(timeout, operation, c.Name, commands)
	began := localcache.Now()
	err := c.Secrets.Redact(do(traced))
	span.End(err)
	switch {
	case !reply.IsNetworkError(err):
		c.Circuit.Close()
		c.noteRoundTrip(localcache.Now().Sub(began))
	case !Expired(ctx) && (c.Unreachable() || c.Pinned.DialFailure() != nil || c.Silent != nil && c.Silent()):
		if !ConnectionBroke(err) {
			c.Circuit.open()
		}
		c.Router.Refresh()
	}
	switch {
	case rueidis.IsRedisNil(err):
		return nil
	case errors.Is(err, rueidis.ErrClosing) && c.Router.IsClosed():
		return errs.ErrClosed
	}
	return err
}

// UsualRoundTrip estimates how long the server takes to answer. It is 0 before the first reply.
func (c *Client) UsualRoundTrip() time.Duration { return time.Duration(c.usual.Load()) }

// noteRoundTrip lets the estimate fall at once and at most double, so that a slow command does not become usual.
func (c *Client) noteRoundTrip(took time.Duration) {
	if usual := c.UsualRoundTrip(); usual > 0 {
		took = min(took, 2*usual)
	}
	c.usual.Store(int64(max(took, time.Microsecond)))
}
