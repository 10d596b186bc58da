package main

import (
	"bytes"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

// A lateConn delays all that the server sends on a tracking connection, without limiting its throughput.
type lateConn struct {
	net.Conn // the end of a pipe that the client reads
	server   net.Conn
	tracks   atomic.Bool
}

type lateChunk struct {
	data []byte
	due  time.Time
}

func delayPushes(server net.Conn, delay *atomic.Int64) net.Conn {
	near, far := net.Pipe()
	c := &lateConn{Conn: near, server: server}
	chunks := make(chan lateChunk, 1024)
	go c.receive(chunks, delay)
	go func() {
		for chunk := range chunks {
			time.Sleep(time.Until(chunk.due))
			_, _ = far.Write(chunk.data) // it fails only after Close
		}
		_ = far.Close()
	}()
	return c
}

func (c *lateConn) receive(chunks chan<- lateChunk, delay *atomic.Int64) {
	defer close(chunks)
	buffer := make([]byte, 32<<10)
	for {
		n, err := c.server.Read(buffer)
		if err != nil {
			return
		}
		due := time.Now()
		if c.tracks.Load() {
			due = due.Add(time.Duration(delay.Load()))
		}
		chunks <- lateChunk{bytes.Clone(buffer[:n]), due}
	}
}

func (c *lateConn) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("TRACKING")) {
		c.tracks.Store(true)
	}
	return c.server.Write(data)
}

func (c *lateConn) Close() error { return errors.Join(c.server.Close(), c.Conn.Close()) }
