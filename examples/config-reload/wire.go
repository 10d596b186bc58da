package main

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
)

var errCut = errors.New("the wire is cut")

// A wire simulates a network that cuts one node off. A service needs nothing of this file.
type wire struct {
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
		return nil, errors.Join(errCut, conn.Close())
	}
	w.conns = append(w.conns, conn)
	return conn, nil
}

// loadFrom returns a function that reads db, and fails while the wire is cut.
func (w *wire) loadFrom(db *database) func(context.Context) (Settings, error) {
	return func(ctx context.Context) (Settings, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.isCut {
			return Settings{}, errCut
		}
		return db.load(ctx)
	}
}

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

// mend allows new connections again.
func (w *wire) mend() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isCut = false
}
