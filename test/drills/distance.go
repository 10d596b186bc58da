package main

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A distantConn delivers each write after a delay. Unlike a site's lag, the delay does not block the writer, so the round
// trips on one connection can overlap.
type distantConn struct {
	net.Conn
	delay   time.Duration
	packets chan packet
	open    context.Context // ends with Close
	cancel  context.CancelFunc
}

type packet struct {
	data []byte
	due  time.Time
}

func newDistantConn(conn net.Conn, delay time.Duration) *distantConn {
	c := &distantConn{Conn: conn, delay: delay, packets: make(chan packet, 256)}
	c.open, c.cancel = context.WithCancel(context.Background())
	go c.deliver()
	return c
}

func (c *distantConn) Write(data []byte) (int, error) {
	select {
	case c.packets <- packet{slices.Clone(data), time.Now().Add(c.delay)}:
		return len(data), nil
	case <-c.open.Done():
		return 0, net.ErrClosed
	}
}

func (c *distantConn) deliver() {
	for {
		select {
		case p := <-c.packets:
			if background.Pause(c.open, time.Until(p.due)) == nil {
				_, _ = c.Conn.Write(p.data) // the reader sees a broken connection too
			}
		case <-c.open.Done():
			return
		}
	}
}

func (c *distantConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}
