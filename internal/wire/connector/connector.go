package connector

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

	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// A Connector is a rueidis.Client that dials in the background. rueidis dials on the goroutine and under the context of
// the command that needs a connection. A handshake that outlasts the command's timeout would then never finish.
//
// So a command for a single server first runs on the caller's goroutine, with a context that forbids dialing (see
// purpose). If no connection exists, another goroutine dials under Dialer.Timeout. The caller waits until its own
// context ends, and the new connection remains for later commands.
//
// rueidis's cluster and Sentinel clients treat a forbidden dial as a failure of the server. So their commands always
// run on another goroutine, unless their context cannot end. See detachedCall.wait for the order of such commands.
type Connector struct {
	rueidis.Client
	connect      ConnectFunc
	shards       Shards // may be nil
	eager        bool   // the constructor dials the first connection
	single       bool   // the client has one server
	pipelining   bool   // ClientOption.DisableAutoPipelining is false
	longPipeline int    // rueidis gives a pipeline of this length its own connection; 0 for never
	queues       queues

	ctx        context.Context // ends with Close, and ends the dials
	cancel     context.CancelFunc
	never      chan struct{} // never closed; callContext.Done returns it to hide a cancellation
	started    atomic.Bool   // rueidis.NewClient has returned
	connecting atomic.Int32  // goroutines that may be dialing a shared connection
	sharing    atomic.Int32  // running calls of Do and DoMulti that use a shared connection
	backlog    *Backlog      // nil unless single: see Shards
	pacer      pacer
	pool       pool

	mu    sync.Mutex
	conns map[*dial.Conn]struct{}
}

// A ConnectFunc opens a connection to the first address of an option.
type ConnectFunc func(context.Context, rueidis.ClientOption) (*dial.Conn, error)

// NewClient is rueidis.NewClient for a client whose later connections are opened in the background.
// After an error, the client is nil.
func NewClient(option rueidis.ClientOption) (rueidis.Client, error) {
	return NewShardedClient(option, nil)
}

// Shards tells a client of a cluster or of sentinels which commands go to the same server. Its owners may be outdated,
// because rueidis still routes each command.
type Shards interface {
	// Split returns the indexes of a pipeline's commands for each shard, or nil to keep the pipeline whole. It must keep
	// the commands of a slot together and in order.
	Split([]rueidis.Completed) [][]int
	// BacklogOf returns the Backlog of the server that gets a command with this slot, or nil if that server is unknown.
	BacklogOf(slot uint16) *Backlog
}

// NewShardedClient is NewClient for a client in which a silent server fails only its own commands, by their deadline.
func NewShardedClient(option rueidis.ClientOption, shards Shards) (rueidis.Client, error) {
	c, err := newConnector(option, true, func(ctx context.Context, to rueidis.ClientOption) (*dial.Conn, error) {
		raw, err := dial.Connect(ctx, to)
		return &dial.Conn{Conn: raw}, err
	})
	if err == nil {
		c.shards = shards
		return c, nil
	}
	if c != nil {
		c.Close()
	}
	return nil, err
}

// NewLazy returns a client for one server, whose connections come from connect. It dials none yet. An error means that
// the option is invalid.
func NewLazy(option rueidis.ClientOption, connect ConnectFunc) (*Connector, error) {
	c, err := newConnector(option, false, connect)
	if c == nil {
		return nil, err
	}
	return c, nil // err is only the refusal of the first dial
}

// Failing returns a client whose calls fail with err. It never connects, and needs no Close.
func Failing(err error) rueidis.Client {
	client, _ := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{"unconnected"}, ForceSingleClient: true, DisableRetry: true, DisableCache: true,
		DialCtxFn: func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return nil, err },
	})
	return client
}

// newConnector makes a client whose connections come from connect. As with rueidis, a client for one server is
// returned even with the error of its first dial.
func newConnector(option rueidis.ClientOption, eager bool, connect ConnectFunc) (*Connector, error) {
	c := &Connector{
		connect:      connect,
		eager:        eager,
		single:       option.ForceSingleClient,
		pipelining:   !option.DisableAutoPipelining,
		longPipeline: max(cmp.Or(option.BlockingPipeline, rueidis.DefaultBlockingPipeline), 0),
		never:        make(chan struct{}),
		conns:        make(map[*dial.Conn]struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if c.single {
		c.backlog = new(Backlog)
	}
	c.pool.init(c, &option)
	// c.pool can count and close idle exclusive connections only for a single server with auto-pipelining. For any
	// other client, turn on rueidis's own cleanup.
	poolTrims := c.single && c.pipelining
	if !poolTrims && option.BlockingPoolCleanup == 0 {
		option.BlockingPoolCleanup, option.BlockingPoolMinSize = 2*trimInterval, int(c.pool.base)
	}
	var err error
	c.Client, err = rueidis.NewClient(dial.Wrap(option, c.dial))
	if c.Client == nil {
		c.cancel()
		c.Abort()
		return nil, err
	}
	c.queues = queuesOf(&option, c.Mode())
	c.started.Store(true)
	return c, err
}

// dial is rueidis's dial function. It opens the connection, or refuses if the calling command must not wait for a dial.
func (c *Connector) dial(ctx context.Context, to rueidis.ClientOption) (net.Conn, error) {
	why := purposeOf(ctx)
	tooEarly := !c.eager && !c.started.Load()
	if tooEarly || c.single && why.refusesDial() {
		return nil, errUnconnected
	}
	pooled := c.single && c.pool.counts(why)
	if why == openShared {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(c.ctx, cancel)
	defer stop()
	dialed, err := c.connect(ctx, to)
	return c.add(dialed, pooled, err)
}

func (c *Connector) isClosed() bool { return c.ctx.Err() != nil }

// Adopt takes the result of a dial for a connection that rueidis does not use, so that Abort closes it too.
func (c *Connector) Adopt(dialed *dial.Conn, err error) (net.Conn, error) {
	return c.add(dialed, false, err)
}

// add registers the result of a dial.
func (c *Connector) add(dialed *dial.Conn, pooled bool, err error) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed() {
		if err == nil {
			dialed.Abort()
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
	dialed.OnClose(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, dialed)
		if pooled {
			c.pool.closed()
		}
	})
	return dialed, nil
}

// Saturated reports whether the commands with a LimitedKey use all the exclusive connections that they may.
func (c *Connector) Saturated() bool { return len(c.pool.permits) == maxExclusive }

// Abort closes the connections, even if they are in use.
func (c *Connector) Abort() {
	c.mu.Lock()
	conns := slices.Collect(maps.Keys(c.conns))
	c.mu.Unlock()
	for _, one := range conns {
		one.Abort()
	}
}

// Close ends the dials and closes the connections. As with rueidis, commands in flight may still get their replies.
func (c *Connector) Close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	growing := c.pool.close()
	handshaking := growing || c.connecting.Load() > 0
	c.Client.Close()
	if handshaking { // rueidis would keep a connection whose handshake ends after Close
		c.Abort()
	}
	c.abortLeftovers()
}

// CloseGrace is how long rueidis's Close waits for the last replies on a connection.
const CloseGrace = time.Second

// abortLeftovers closes the connections that a closed cluster or Sentinel client of rueidis has leaked. Such a client
// also dials on its own goroutines, and its Close misses a connection that is still in the handshake. abortLeftovers
// does nothing while an exclusive connection is in use, and runs again at its release.
func (c *Connector) abortLeftovers() {
	if !c.single && c.isClosed() && c.pool.isIdle() {
		time.AfterFunc(CloseGrace, c.Abort)
	}
}
