package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
)

// A connector is a rueidis.Client that dials in the background. rueidis dials on the goroutine and under the context of the command that
// needs a connection. A handshake that takes longer than a command may would then never finish.
//
// A command for a single server first runs on the caller's goroutine, with a context for which the dial is refused. If it finds no
// connection, another goroutine dials under Dialer.Timeout. The caller waits until its own context ends, and the connection stays.
//
// A client of a cluster or of sentinels takes a refused dial for a failure of the server. So its commands always run on another goroutine,
// unless their context cannot end.
type connector struct {
	rueidis.Client
	single       bool // the client has one server
	pipelining   bool // ClientOption.DisableAutoPipelining is false
	longPipeline int  // rueidis gives this many commands a connection of their own; 0 for none

	ctx        context.Context // ends with Close, and ends the dials
	cancel     context.CancelFunc
	never      chan struct{} // never closed: see sharedContext
	connecting atomic.Int32  // goroutines that may be dialing a shared connection
	pool       pool

	mu    sync.Mutex
	conns map[*conn]struct{}
}

// NewClient is rueidis.NewClient for a client whose later connections are opened in the background. It returns no client with an error.
func NewClient(option rueidis.ClientOption) (rueidis.Client, error) {
	c, err := newConnector(option, true, func(ctx context.Context, to rueidis.ClientOption) (*conn, error) {
		raw, err := Dial(ctx, to)
		return &conn{Conn: raw}, err
	})
	if err == nil {
		return c, nil
	}
	if c != nil {
		c.Close()
	}
	return nil, err
}

// newConnector makes a client whose connections come from dial. Only an eager client connects at once. As with rueidis, a client for one
// server is returned even with the error of its first dial.
func newConnector(option rueidis.ClientOption, eager bool, dial func(context.Context, rueidis.ClientOption) (*conn, error)) (*connector, error) {
	c := &connector{
		single: option.ForceSingleClient, pipelining: !option.DisableAutoPipelining,
		longPipeline: max(cmp.Or(option.BlockingPipeline, rueidis.DefaultBlockingPipeline), 0),
		never:        make(chan struct{}), conns: make(map[*conn]struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.pool.owner, c.pool.slots = c, make(chan struct{}, maxExclusive)
	c.pool.dialTimeout = cmp.Or(option.Dialer.Timeout, rueidis.DefaultDialTimeout)
	c.pool.base = int32(cmp.Or(option.BlockingPoolMinSize, idleConnections)) //nolint:gosec // a number of connections
	if (!c.single || !c.pipelining) && option.BlockingPoolCleanup == 0 {     // pool does not see these connections
		option.BlockingPoolCleanup, option.BlockingPoolMinSize = 2*trimInterval, int(c.pool.base)
	}
	base := option
	var opened atomic.Bool
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		if !eager && !opened.Load() || c.refusesDial(ctx) {
			return nil, errUnconnected
		}
		_, growing := ctx.(growingContext)
		pooled := c.single && opened.Load() && (growing || ctx == context.Background()) // Dedicate uses that context
		if _, detached := ctx.(dialingContext); detached {
			ctx = context.WithoutCancel(ctx)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(c.ctx, cancel)()
		dialed, err := dial(ctx, target(base, address, dialer, secure))
		return c.add(dialed, pooled, err)
	}
	var err error
	if c.Client, err = rueidis.NewClient(option); c.Client == nil {
		c.cancel()
		c.abort()
		return nil, err
	}
	opened.Store(true)
	return c, err
}

func (c *connector) refusesDial(ctx context.Context) bool {
	switch ctx.(type) {
	case sharedContext, pooledContext:
		return c.single
	}
	return false
}

// add registers the result of a dial.
func (c *connector) add(dialed *conn, pooled bool, err error) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		if err == nil {
			dialed.abort()
		}
		return nil, rueidis.ErrClosing
	}
	if err != nil {
		return nil, err
	}
	c.conns[dialed] = struct{}{}
	if pooled {
		c.pool.opened()
	}
	dialed.closed = sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, dialed)
		if pooled {
			c.pool.open.Add(-1)
		}
	})
	return dialed, nil
}

// Do sends one command.
func (c *connector) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	if command.IsBlock() || !c.pipelining {
		return c.DoMulti(ctx, command)[0]
	}
	tried := c.mayTryShared(ctx)
	if tried {
		if result := c.Client.Do(sharedContext{ctx, c.never}, command); !isUnconnected(result.NonRedisError()) {
			return result
		}
	}
	return c.sendShared(ctx, 1, tried, func(ctx context.Context) []rueidis.RedisResult { return sendOn(ctx, c.Client, command) })[0]
}

// DoMulti sends several commands in one round trip.
func (c *connector) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if len(commands) == 0 {
		return nil
	}
	if c.usesPool(commands) {
		return c.pool.send(ctx, commands)
	}
	tried := c.mayTryShared(ctx)
	if tried {
		if results := c.Client.DoMulti(sharedContext{ctx, c.never}, commands...); !unconnected(results) {
			return results
		}
	}
	return c.sendShared(ctx, len(commands), tried, func(ctx context.Context) []rueidis.RedisResult { return c.Client.DoMulti(ctx, commands...) })
}

// usesPool reports whether rueidis gives the commands a connection of their own.
func (c *connector) usesPool(commands []rueidis.Completed) bool {
	for i := range commands {
		if commands[i].IsPipe() {
			return false
		} else if commands[i].IsBlock() {
			return true
		}
	}
	return !c.mayShare(len(commands))
}

// mayShare reports whether rueidis sends n commands that do not block on a shared connection.
func (c *connector) mayShare(n int) bool {
	return c.pipelining && (c.longPipeline == 0 || n < c.longPipeline)
}

// sendOn sends a lone command with Do, because only Do can unblock it.
func sendOn(ctx context.Context, redis rueidis.CoreClient, commands ...rueidis.Completed) []rueidis.RedisResult {
	if len(commands) == 1 {
		return []rueidis.RedisResult{redis.Do(ctx, commands[0])}
	}
	return redis.DoMulti(ctx, commands...)
}

// DoCache reads through rueidis's own cache, if that is enabled.
func (c *connector) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	return c.sendShared(ctx, 1, true, func(ctx context.Context) []rueidis.RedisResult {
		return []rueidis.RedisResult{c.Client.DoCache(ctx, command, ttl)}
	})[0]
}

// DoMultiCache is DoCache for several commands.
func (c *connector) DoMultiCache(ctx context.Context, commands ...rueidis.CacheableTTL) []rueidis.RedisResult {
	if len(commands) == 0 {
		return nil
	}
	return c.sendShared(ctx, len(commands), true, func(ctx context.Context) []rueidis.RedisResult { return c.Client.DoMultiCache(ctx, commands...) })
}

// Receive subscribes. Subscriptions share the connection of commands without keys, so a PING opens it.
func (c *connector) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	if !c.single {
		return c.Client.Receive(ctx, subscribe, fn)
	}
	if c.connecting.Load() == 0 {
		if err := c.Client.Receive(sharedContext{ctx, c.never}, subscribe, fn); !isUnconnected(err) {
			return err
		}
	}
	for {
		if err := c.Do(ctx, c.B().Ping().Build().ToPipe()).NonRedisError(); err != nil {
			return err
		}
		if err := c.Client.Receive(ownContext{ctx}, subscribe, fn); !isUnconnected(err) { // RESP2 needs a second connection
			return err
		}
	}
}

// An ownContext is for a call that dials on the caller's goroutine, outside the pool.
type ownContext struct{ context.Context }

// DoStream sends a command whose reply is streamed to a writer.
func (c *connector) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	return c.Client.DoStream(ownContext{ctx}, command)
}

// DoMultiStream is DoStream for several commands.
func (c *connector) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	return c.Client.DoMultiStream(ownContext{ctx}, commands...)
}

// Dedicated calls fn with a dedicated connection.
func (c *connector) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	dedicated, release := c.Dedicate()
	defer release()
	return fn(dedicated)
}

// Dedicate returns a dedicated connection.
func (c *connector) Dedicate() (rueidis.DedicatedClient, func()) { return c.pool.dedicate() }

// abort closes the connections, even if they are in use.
func (c *connector) abort() {
	c.mu.Lock()
	conns := slices.Collect(maps.Keys(c.conns))
	c.mu.Unlock()
	for _, one := range conns {
		one.abort()
	}
}

// Close ends the dials and closes the connections. As with rueidis, commands in flight may still get their replies.
func (c *connector) Close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	handshaking := c.pool.close() || c.connecting.Load() > 0
	c.Client.Close()
	if handshaking { // rueidis would keep a connection whose handshake ends after Close
		c.abort()
	}
	c.abortLeftovers()
}

// closeGrace is how long rueidis's Close waits for the last replies on a connection.
const closeGrace = time.Second

// abortLeftovers closes what a closed client of a cluster or of sentinels has left open. Such a client also dials on its own goroutines,
// and Close misses those connections during their handshake. An exclusive connection that is in use stays until it is released.
func (c *connector) abortLeftovers() {
	if !c.single && c.ctx.Err() != nil && c.pool.busy.Load() == 0 {
		time.AfterFunc(closeGrace, c.abort)
	}
}
