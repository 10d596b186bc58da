package main

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// A network makes connections whose round trips take longer. It delays the requests by the whole amount, which no client can tell from a
// delay in both directions. A proxy would take CPU time from the contenders.
type network struct {
	delay atomic.Int64 // a time.Duration; it may change at any time

	writes atomic.Int64
	timers atomic.Int64 // that have fired; each starts a goroutine
}

func (n *network) dial(ctx context.Context, kind, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, kind, address)
	if err != nil {
		return nil, err
	}
	return &delayedConn{Conn: conn, network: n}, nil
}

type delayedConn struct {
	net.Conn
	network *network

	mu      sync.Mutex
	pending [][]byte // oldest first; each has a timer
}

func (c *delayedConn) Write(data []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.network.writes.Add(1)
	delay := time.Duration(c.network.delay.Load())
	if delay == 0 && len(c.pending) == 0 {
		return c.Conn.Write(data)
	}
	c.pending = append(c.pending, bytes.Clone(data))
	time.AfterFunc(delay, c.deliver)
	return len(data), nil
}

func (c *delayedConn) deliver() {
	c.network.timers.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := c.Conn.Write(c.pending[0]); err != nil {
		_ = c.Close() // the next read reports it
	}
	c.pending = c.pending[1:]
}
