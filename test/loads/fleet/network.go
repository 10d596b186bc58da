package fleet

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

type dialFunc = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error)

// A network connects one node to Redis. It delays each command by a whole round trip, and passes replies at once.
//
// nearcachetest.Faults cannot take its place: it has no latency, and connects no plain client to the in-memory Redis.
type network struct {
	dialRedis dialFunc

	mu            sync.Mutex
	connections   []*connection
	roundTrip     time.Duration
	pausedUntil   time.Time
	trackingDelay time.Duration
	disconnected  bool
}

func newNetwork(dialRedis dialFunc, roundTrip time.Duration) *network {
	return &network{dialRedis: dialRedis, roundTrip: roundTrip}
}

func (n *network) dial(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.disconnected {
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: syscall.ECONNREFUSED}
	}
	server, err := n.dialRedis(ctx, address, dialer, config)
	if err != nil {
		return nil, err
	}
	c := &connection{Conn: server, network: n}
	n.connections = append(n.connections, c)
	return c, nil
}

func (n *network) setRoundTrip(roundTrip time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.roundTrip = roundTrip
}

// pause holds back all commands for a while.
func (n *network) pause(length time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pausedUntil = time.Now().Add(length)
}

// disconnect resets all connections, and refuses new ones.
func (n *network) disconnect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disconnected = true
	for _, c := range n.connections {
		_ = c.Conn.Close() // it may be closed already
	}
	n.connections = nil
}

func (n *network) reconnect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disconnected = false
}

// delayTracking makes the heartbeats late, by which a node knows that it has had all pushes.
func (n *network) delayTracking(delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.trackingDelay = delay
}

// A connection queues what the client sends. Redis also gets the commands of a client that has hung up, as over TCP.
type connection struct {
	net.Conn
	network *network
	closed  atomic.Bool

	// network.mu guards these.
	tracks bool
	queue  []packet // deliver runs while the queue is not empty
}

type packet struct {
	due  time.Time
	data []byte // nil ends the connection
}

func (c *connection) Read(data []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Read(data)
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *connection) Write(data []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	c.send(bytes.Clone(data))
	return len(data), nil
}

func (c *connection) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.send(nil)
	return c.SetReadDeadline(time.Now()) // ends a waiting Read
}

func (c *connection) send(data []byte) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	due := time.Now()
	if n.pausedUntil.After(due) {
		due = n.pausedUntil
	}
	c.tracks = c.tracks || bytes.Contains(data, []byte("TRACKING"))
	if c.tracks {
		due = due.Add(n.trackingDelay)
	}
	c.queue = append(c.queue, packet{due.Add(n.roundTrip), data})
	if len(c.queue) == 1 {
		go c.deliver(c.queue[0])
	}
}

func (c *connection) deliver(p packet) {
	for more := true; more; p, more = c.next() {
		time.Sleep(time.Until(p.due))
		if p.data == nil {
			_ = c.Conn.Close()
		} else {
			_, _ = c.Conn.Write(p.data) // the client learns of a reset when it reads
		}
	}
}

// next drops the packet that has been delivered, and returns the following one.
func (c *connection) next() (packet, bool) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.queue = c.queue[1:]
	if len(c.queue) == 0 {
		return packet{}, false
	}
	return c.queue[0], true
}
