package writeorder

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"time"
)

// A network carries a node's commands to Redis. Each connection keeps its own order, and may hang while others work.
// Commands take the whole round trip, and replies take no time.
type network struct {
	connect   func(address string) (net.Conn, error)
	roundTrip time.Duration
	lingers   bool // see faults.lingers

	mu          sync.Mutex // also guards the connections
	connections []*connection
	stalledTill time.Time
}

// dial is rueidis's DialCtxFn.
func (n *network) dial(ctx context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
	select {
	case <-time.After(n.roundTrip):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	server, err := n.connect(address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	c := &connection{Conn: server, network: n}
	n.connections = append(n.connections, c)
	return c, nil
}

// stall holds back the commands of all connections, as a slow script does.
func (n *network) stall(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if till := time.Now().Add(d); till.After(n.stalledTill) {
		n.stalledTill = till
	}
}

// awaitSilence returns at an instant in which Redis executes no command. Virtual time advances only once the servers
// are idle, and the stall keeps them so.
func (n *network) awaitSilence() {
	n.stall(2 * time.Nanosecond)
	time.Sleep(time.Nanosecond)
}

// hang holds back the commands of each data connection for a time of its own, as lost packets do.
func (n *network) hang(duration func() time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.connections {
		if !c.tracks {
			c.hangsTill = time.Now().Add(duration())
		}
	}
}

// A connection is the node's end of a connection to Redis.
type connection struct {
	net.Conn
	network *network

	inTransit []packet
	hangsTill time.Time
	tracks    bool // it has sent CLIENT TRACKING
	closed    bool
}

type packet struct {
	data []byte
	due  time.Time
}

func (c *connection) Write(data []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	c.tracks = c.tracks || bytes.Contains(data, []byte("\nTRACKING\r"))
	c.inTransit = append(c.inTransit, packet{slices.Clone(data), time.Now().Add(c.network.roundTrip)})
	if len(c.inTransit) == 1 {
		time.AfterFunc(c.network.roundTrip, c.deliver)
	}
	return len(data), nil
}

// deliver passes the packets that are due to Redis, and runs again for the rest.
func (c *connection) deliver() {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for len(c.inTransit) > 0 {
		next := c.inTransit[0]
		if wait := max(time.Until(next.due), time.Until(c.hangsTill), time.Until(c.network.stalledTill)); wait > 0 {
			time.AfterFunc(wait, c.deliver)
			return
		}
		_, _ = c.Conn.Write(next.data) // after a reset, the node's Read fails
		c.inTransit = c.inTransit[1:]
	}
	if c.closed {
		_ = c.Conn.Close()
	}
}

// Close ends the node's reads at once. The server's end stays open while packets linger.
func (c *connection) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.closed = true
	if c.network.lingers && len(c.inTransit) > 0 {
		return c.Conn.SetReadDeadline(time.Now())
	}
	c.inTransit = nil
	return c.Conn.Close()
}

func (c *connection) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	return n, err
}

// SetDeadline must not undo the deadline with which Close has ended the reads.
func (c *connection) SetDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	return c.Conn.SetDeadline(t)
}

func (c *connection) SetReadDeadline(t time.Time) error { return c.SetDeadline(t) }
