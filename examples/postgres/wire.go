package main

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
)

// A wire simulates a Redis that hangs. A service needs nothing of this file.
type wire struct{ paused sync.RWMutex }

// pause holds back all commands until resume.
func (w *wire) pause()  { w.paused.Lock() }
func (w *wire) resume() { w.paused.Unlock() }

// dial is a rueidis.ClientOption.DialCtxFn.
func (w *wire) dial(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
	dial := dialer.DialContext
	if config != nil {
		dial = (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext
	}
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return pausingConn{conn, &w.paused}, nil
}

type pausingConn struct {
	net.Conn
	paused *sync.RWMutex
}

func (c pausingConn) Write(data []byte) (int, error) {
	c.paused.RLock()
	defer c.paused.RUnlock()
	return c.Conn.Write(data)
}
