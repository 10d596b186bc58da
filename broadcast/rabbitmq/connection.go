package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	dialTimeout  = 5 * time.Second // for the TCP dial to one broker, and again for the TLS and AMQP handshakes
	maxLate      = 3               // how many times the timeout for a handshake or a confirm may double
	closeTimeout = 2 * time.Second // for closing an AMQP connection gracefully
)

// client holds the state that a transport's publishing and consuming connections share.
type client struct {
	options Options

	// ctx ends when Close is called. aborted ends when Close stops waiting for a graceful shutdown. That closes every
	// socket, so that all calls that still wait for the broker fail.
	ctx     context.Context
	stop    context.CancelFunc
	aborted context.Context
	abort   context.CancelFunc

	known atomic.Bool  // a broker has accepted the credentials at least once
	late  atomic.Int32 // how many handshakes in a row have timed out

	running plumbing.Group
}

func newClient(options Options) *client {
	c := &client{options: options}
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.aborted, c.abort = context.WithCancel(context.Background())
	return c
}

// Close implements [broadcast.Transport]. Connections get closeTimeout to close gracefully, or less if ctx ends first.
func (c *client) Close(ctx context.Context) error {
	c.stop()
	defer c.abort()
	defer time.AfterFunc(closeTimeout, c.abort).Stop()
	return plumbing.Within(ctx, "rabbitmq: connections are still closing", c.running.Close)
}

// connection is an AMQP connection together with its socket, so that it can be dropped without the broker's help.
type connection struct {
	*amqp.Connection
	socket  net.Conn
	dead    atomic.Bool
	unabort func() bool
	link    *link // the publisher's channel and state; nil on a consuming connection
}

// dial tries the configured brokers in turn, and returns the first connection. purpose appears in the connection's
// name.
func (c *client) dial(purpose string) (*connection, error) {
	var failures []error
	first := rand.IntN(len(c.options.URLs)) // spreads the nodes over the brokers
	for i := range c.options.URLs {
		conn, err := c.dialOne(c.options.URLs[(first+i)%len(c.options.URLs)], purpose)
		if err == nil {
			return conn, nil
		}
		if c.ctx.Err() != nil {
			return nil, broadcast.ErrClosed
		}
		failures = append(failures, err)
	}
	return nil, fmt.Errorf("rabbitmq: connect: %w", errors.Join(failures...))
}

func (c *client) dialOne(url, purpose string) (*connection, error) {
	config := c.options.Config
	// amqp091-go modifies Properties and TLSClientConfig, so each connection needs its own copies.
	config.Properties = maps.Clone(config.Properties)
	if config.Properties == nil {
		config.Properties = amqp.NewConnectionProperties()
	}
	if _, named := config.Properties["connection_name"]; !named {
		config.Properties.SetClientConnectionName("nearcache " + c.options.Node + " " + purpose)
	}
	config.SASL = announcingLogins(url, config)
	if config.TLSClientConfig != nil {
		config.TLSClientConfig = config.TLSClientConfig.Clone()
	}
	dial := config.Dial
	if dial == nil {
		dialer := &net.Dialer{Timeout: dialTimeout}
		dial = func(network, address string) (net.Conn, error) { return dialer.DialContext(c.ctx, network, address) }
	}
	conn := &connection{}
	// Double the handshake timeout after each timeout. A restarted broker is slow while thousands of nodes reconnect.
	// If they all timed out and retried at a fixed interval, no handshake would ever finish.
	patience := dialTimeout << min(c.late.Load(), maxLate)
	var deadline time.Time
	handshaking := func() bool { return true }
	config.Dial = func(network, address string) (net.Conn, error) {
		socket, err := dial(network, address)
		if err != nil {
			return nil, err
		}
		conn.socket = socket
		handshaking = context.AfterFunc(c.ctx, func() { _ = socket.Close() })
		// amqp091-go clears this deadline after the TLS and AMQP handshakes.
		deadline = time.Now().Add(patience)
		return socket, socket.SetDeadline(deadline)
	}
	var err error
	conn.Connection, err = amqp.DialConfig(url, config)
	if undisturbed := handshaking(); err == nil && !undisturbed {
		err = broadcast.ErrClosed
	}
	if err != nil {
		if conn.socket != nil {
			_ = conn.socket.Close()
			if !time.Now().Before(deadline) {
				c.late.Add(1)
			}
		}
		if c.known.Load() {
			return nil, err // the credentials worked before, so they may have expired: retry until they are renewed
		}
		return nil, rejection(err)
	}
	c.known.Store(true)
	c.late.Store(0)
	conn.unabort = context.AfterFunc(c.aborted, conn.kill)
	return conn, nil
}

// do calls f with a temporary channel, because the broker closes the channel of a request that it refuses.
func (c *connection) do(f func(*amqp.Channel) error) error {
	channel, err := c.Channel()
	if err != nil {
		return err
	}
	defer channel.Close()
	return f(channel)
}

// kill drops the connection without telling the broker.
func (c *connection) kill() {
	c.dead.Store(true)
	_ = c.socket.Close()
}

// close closes the AMQP connection gracefully, waiting at most closeTimeout for the broker, and then closes the socket.
func (c *connection) close() {
	c.dead.Store(true)
	// An error means that the connection is already closed or the broker is unresponsive. kill handles both.
	_ = c.CloseDeadline(time.Now().Add(closeTimeout))
	c.kill()
	c.unabort()
}

// connector shares one connection among several goroutines. It dials on demand, with backoff after a failure.
type connector struct {
	client  *client
	purpose string
	setup   func(*connection) error // prepares each new connection; may be nil

	mu        sync.Mutex
	current   *connection
	attempt   chan struct{} // closed when the running connection attempt ends; nil if none runs
	trouble   error         // the error of the last connection attempt
	failures  int           // consecutive failed attempts
	notBefore time.Time     // the earliest time for the next attempt
}

// get returns the connection if it is up, and dials otherwise. During the backoff after a failed attempt, it returns
// that attempt's error at once.
func (c *connector) get(ctx context.Context) (*connection, error) {
	c.mu.Lock()
	if c.current != nil && !c.current.dead.Load() && !c.current.IsClosed() {
		defer c.mu.Unlock()
		return c.current, nil
	}
	if c.attempt == nil {
		if time.Now().Before(c.notBefore) {
			defer c.mu.Unlock()
			return nil, c.trouble
		}
		attempt := make(chan struct{})
		if !c.client.running.Go(func() { c.connect(attempt) }) {
			c.mu.Unlock()
			return nil, broadcast.ErrClosed
		}
		c.attempt = attempt
	}
	attempt := c.attempt
	c.mu.Unlock()
	if err := background.Wait(ctx, attempt); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		return nil, c.trouble
	}
	return c.current, nil
}

// connect makes one connection attempt, stores the result, and closes attempt to wake the waiting callers.
func (c *connector) connect(attempt chan struct{}) {
	conn, err := c.client.dial(c.purpose)
	if err == nil && c.setup != nil {
		err = c.setup(conn)
	}
	if err == nil && !c.client.running.Go(func() { c.watch(conn) }) {
		err = broadcast.ErrClosed
	}
	if err != nil && conn != nil {
		conn.close()
		conn = nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current, c.trouble, c.attempt = conn, err, nil
	if err == nil {
		c.failures = 0
	} else {
		c.failures++
		c.notBefore = time.Now().Add(background.Delay(c.failures))
	}
	close(attempt)
}

// watch waits until the connection is lost or the transport is closed, and then releases the connection's resources.
func (c *connector) watch(conn *connection) {
	lost := conn.NotifyClose(make(chan *amqp.Error, 1))
	select {
	case <-lost: //nolint:errcheck // the users of the connection get the error from their own calls
	case <-c.client.ctx.Done():
	}
	conn.close()
}

// limited matches the broker's error for a limit on connections, channels, queues or exchanges. That error is
// temporary. For example, a rolling deployment starts new nodes first, and frees capacity when the old nodes stop.
var limited = regexp.MustCompile(`limit.* reached|reached .*limit`)

// rejection wraps a permanent AMQP error in [broadcast.ErrRejected], so that the bus does not retry. It returns other
// errors unchanged.
func rejection(err error) error {
	// Trust only errors that the broker has sent. amqp091-go reports wrong credentials for any interrupted handshake.
	if answer, ok := errors.AsType[*amqp.Error](err); ok && answer.Server && !limited.MatchString(answer.Reason) {
		switch answer.Code {
		case amqp.AccessRefused, amqp.NotAllowed, amqp.PreconditionFailed, amqp.NotImplemented, amqp.InvalidPath:
			return fmt.Errorf("%w: %w", broadcast.ErrRejected, err)
		}
	}
	return err
}
