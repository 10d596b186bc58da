package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// A wire simulates a slow broker: it can delay all that a node receives. A service needs nothing of this file.
type wire struct {
	mayLag bool         // without it, connections are plain
	lag    atomic.Int64 // a time.Duration
}

func (w *wire) setLag(lag time.Duration) { w.lag.Store(int64(lag)) }

// slowDown delays what the broker sends over a wire. The in-memory network has no wires, and delays all nodes.
func (b *broker) slowDown(w *wire, lag time.Duration) {
	w.setLag(lag)
	b.network.SetFaults(broadcast.Faults{Jitter: lag})
}

func (w *wire) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, network, address)
	if err != nil || !w.mayLag {
		return conn, err
	}
	return w.lagging(conn), nil
}

func (w *wire) Dial(network, address string) (net.Conn, error) {
	return w.DialContext(context.Background(), network, address)
}

func (w *wire) dialRedis(ctx context.Context, address string, _ *net.Dialer, config *tls.Config) (net.Conn, error) {
	conn, err := w.DialContext(ctx, "tcp", address)
	if err != nil || config == nil {
		return conn, err
	}
	return tls.Client(conn, config), nil
}

// dialAMQP also sets the deadline of the handshake, which the AMQP client leaves to its dialer.
func (w *wire) dialAMQP(network, address string) (net.Conn, error) {
	conn, err := w.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return conn, conn.SetDeadline(time.Now().Add(patience))
}

// A laggingConn is the node's end of a pipe, which provides the deadlines.
// The other end is joined to the real connection.
type laggingConn struct {
	net.Conn
	broker net.Conn
	cancel context.CancelFunc
}

// A chunk is what one read has returned, and when the node may have it.
type chunk struct {
	data []byte
	due  time.Time
}

// heldChunks is how many chunks may be in flight before the broker has to wait.
const heldChunks = 4096

// lagging returns a connection that receives everything in order, and late by the wire's lag.
func (w *wire) lagging(broker net.Conn) net.Conn {
	near, far := net.Pipe()
	ctx, cancel := context.WithCancel(context.Background())
	inFlight := make(chan chunk, heldChunks)
	go func() {
		_, _ = io.Copy(broker, far) // it ends when either side fails or is closed
		_, _ = broker.Close(), far.Close()
	}()
	go func() {
		defer close(inFlight)
		for buffer := make([]byte, 16<<10); ; {
			n, err := broker.Read(buffer)
			if n > 0 {
				inFlight <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(time.Duration(w.lag.Load()))}
			}
			if err != nil {
				return
			}
		}
	}()
	go func() {
		defer far.Close()
		for c := range inFlight {
			select {
			case <-ctx.Done():
			case <-time.After(time.Until(c.due)):
				_, _ = far.Write(c.data) // it fails only after the node has closed its end
			}
		}
	}()
	return &laggingConn{near, broker, cancel}
}

func (c *laggingConn) LocalAddr() net.Addr  { return c.broker.LocalAddr() }
func (c *laggingConn) RemoteAddr() net.Addr { return c.broker.RemoteAddr() }

func (c *laggingConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}
