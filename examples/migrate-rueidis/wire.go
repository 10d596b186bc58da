package main

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

// A wire simulates a network that stops responding. A service needs nothing of this file.
type wire struct {
	silent atomic.Bool

	mu    sync.Mutex
	isCut bool
	conns []net.Conn
}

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
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isCut {
		return nil, errors.Join(errors.New("the wire is cut"), conn.Close())
	}
	w.conns = append(w.conns, conn)
	return lossyConn{conn, &w.silent}, nil
}

// silence drops all that Redis sends from now on. The connections stay open.
func (w *wire) silence() { w.silent.Store(true) }

// cut closes all connections, and refuses new ones.
func (w *wire) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isCut = true
	for _, conn := range w.conns {
		_ = conn.Close() // its client may have closed it already
	}
	w.conns = nil
}

type lossyConn struct {
	net.Conn
	silent *atomic.Bool
}

func (c lossyConn) Read(buffer []byte) (int, error) {
	for {
		n, err := c.Conn.Read(buffer)
		if err != nil || !c.silent.Load() {
			return n, err
		}
	}
}
