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
	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	dialTimeout  = 5 * time.Second // to connect to one broker, handshakes included …
	maxLate      = 3               // … and twice as long after each attempt that was too slow, up to so many
	closeTimeout = 2 * time.Second // for the farewell to the broker
)

// client is what a transport's connections have in common.
type client struct {
	options Options

	// ctx ends when the transport is closed; abort closes every socket, with which all that still waits for the broker fails.
	ctx     context.Context
	stop    context.CancelFunc
	aborted context.Context
	abort   context.CancelFunc

	known atomic.Bool  // a broker has taken the credentials before
	late  atomic.Int32 // how many handshakes in a row have taken too long

	running plumbing.Group
}

func newClient(options Options) *client {
	c := &client{options: options}
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.aborted, c.abort = context.WithCancel(context.Background())
	return c
}

// Close implements [broadcast.Transport]. Connections get closeTimeout to end in good order, within ctx.
func (c *client) Close(ctx context.Context) error {
	c.stop()
	defer c.abort()
	defer time.AfterFunc(closeTimeout, c.abort).Stop()
	return plumbing.Within(ctx, "rabbitmq: connections are still closing", c.running.Close)
}

// connection is one connection to a broker.
type connection struct {
	*amqp.Connection
	socket  net.Conn
	dead    atomic.Bool
	unabort func() bool
	link    *link // what a publisher has on it
}

// dial connects to the first broker that answers.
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
	// The client writes into both, so each connection has its own.
	config.Properties = maps.Clone(config.Properties)
	if config.Properties == nil {
		config.Properties = amqp.NewConnectionProperties()
	}
	if _, named := config.Properties["connection_name"]; !named {
		config.Properties.SetClientConnectionName("nearcache " + c.options.Node + " " + purpose)
	}
	if config.TLSClientConfig != nil {
		config.TLSClientConfig = config.TLSClientConfig.Clone()
	}
	dial := config.Dial
	if dial == nil {
		dialer := &net.Dialer{Timeout: dialTimeout}
		dial = func(network, address string) (net.Conn, error) { return dialer.DialContext(c.ctx, network, address) }
	}
	conn := &connection{}
	// A broker that has just started is slow when thousands of nodes come back at once. If all gave up and came again, none would ever get in.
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
		// The client lifts the deadline when the handshakes are over.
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
			return nil, err // credentials that were good have ended: somebody renews them
		}
		return nil, rejection(err)
	}
	c.known.Store(true)
	c.late.Store(0)
	conn.unabort = context.AfterFunc(c.aborted, conn.kill)
	return conn, nil
}

// do runs f on a channel of its own, because a request that the broker refuses costs its channel.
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

// close says goodbye to the broker, if it listens, and drops the connection.
func (c *connection) close() {
	c.dead.Store(true)
	_ = c.CloseDeadline(time.Now().Add(closeTimeout)) // the only errors are that it is closed, or that the broker does not answer
	c.kill()
	c.unabort()
}

// connector keeps one connection for several users, who ask for it whenever they need it.
type connector struct {
	client  *client
	purpose string
	setup   func(*connection) error // makes a new connection ready, if set

	mu        sync.Mutex
	current   *connection
	attempt   chan struct{} // closed when the attempt under way has ended; nil when there is none
	trouble   error         // of the last attempt
	failures  int           // in a row
	notBefore time.Time     // of the next attempt
}

// get returns the connection if it is up, and dials otherwise. After a failed attempt it fails at once until it is time for
// another one.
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
	select {
	case <-attempt:
	case <-ctx.Done():
		return nil, background.Cause(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		return nil, c.trouble
	}
	return c.current, nil
}

// connect makes one attempt.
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

// watch closes a connection when it is lost, which frees what belongs to it, or when the transport is closed.
func (c *connector) watch(conn *connection) {
	lost := conn.NotifyClose(make(chan *amqp.Error, 1))
	select {
	case <-lost: //nolint:errcheck // why it was lost is told to those who use it
	case <-c.client.ctx.Done():
	}
	conn.close()
}

// limited is what the broker says when an operator's limit on connections, channels, queues or exchanges is reached. There is room again when others
// leave, as in a deployment that starts the new nodes first.
var limited = regexp.MustCompile(`limit.* reached|reached .*limit`)

// rejection marks errors that do not go away by trying again.
func rejection(err error) error {
	// Only what the broker says counts: the client guesses that credentials are wrong whenever a handshake breaks off.
	if answer, ok := errors.AsType[*amqp.Error](err); ok && answer.Server && !limited.MatchString(answer.Reason) {
		switch answer.Code {
		case amqp.AccessRefused, amqp.NotAllowed, amqp.PreconditionFailed, amqp.NotImplemented, amqp.InvalidPath:
			return fmt.Errorf("%w: %w", broadcast.ErrRejected, err)
		}
	}
	return err
}
