package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

// A wire is the forwarder of one node's connections of one kind. It keeps its address, and has one fault at a time.
type wire struct {
	name     string
	upstream func() string // where the next connection leads
	port     *ports.Port   // stays reserved while connections are refused
	address  string

	free      chan struct{} // holds a token while no fault has the wire; who takes it may use the fields below
	forwarder *forward.Forwarder
	heal      func() // ends the fault of impair
}

// The directions of a wire.
const (
	up   = forward.Requests // to Redis
	down = forward.Replies
)

func newWire(name, host string, upstream func() string) (*wire, error) {
	port, err := ports.Reserve(0)
	if err != nil {
		return nil, fmt.Errorf("chaos: wire %s: %w", name, err)
	}
	w := &wire{name: name, upstream: upstream, port: port, free: make(chan struct{}, 1)}
	w.address = net.JoinHostPort(host, strconv.Itoa(port.Number))
	if err := w.accept(context.Background()); err != nil {
		port.Release()
		return nil, err
	}
	return w, nil
}

// take waits until no other fault has the wire; release gives it back.
func (w *wire) take(ctx context.Context) error {
	select {
	case <-w.free:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("chaos: wire %s is still taken: %w", w.name, ctx.Err())
	}
}

func (w *wire) release() { w.free <- struct{}{} }

// impair takes the wire and applies a fault to it, until cure.
func (w *wire) impair(ctx context.Context, fault forward.Fault, directions ...forward.Direction) error {
	if err := w.take(ctx); err != nil {
		return err
	}
	w.heal = w.forwarder.Impair(fault, directions...)
	return nil
}

func (w *wire) cure(context.Context) error {
	w.heal()
	w.release()
	return nil
}

// refuse takes the wire, ends its connections and closes its port, until accept.
func (w *wire) refuse(ctx context.Context) error {
	if err := w.take(ctx); err != nil {
		return err
	}
	w.forwarder.Close()
	return nil
}

func (w *wire) accept(ctx context.Context) error {
	defer w.release()
	listener, err := listenAgain(ctx, w.address)
	if err != nil {
		return fmt.Errorf("chaos: wire %s: %w", w.name, err)
	}
	dial := func(string) (net.Conn, error) { return net.Dial("tcp", w.upstream()) }
	w.forwarder, err = forward.Options{Listener: listener, Dial: dial}.New(w.name)
	return err
}

// listenAgain waits up to a second for a port that has just been closed. A process that is being started holds a copy
// of the old listener until its exec has ended.
func listenAgain(ctx context.Context, address string) (net.Listener, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for {
		listener, err := net.Listen("tcp", address)
		if !errors.Is(err, syscall.EADDRINUSE) || background.Pause(ctx, time.Millisecond) != nil {
			return listener, err
		}
	}
}

// renew ends all connections. New ones lead where the name leads now.
func (w *wire) renew(ctx context.Context) error {
	if err := w.refuse(ctx); err != nil {
		return err
	}
	return w.accept(ctx)
}

func (w *wire) close() error {
	w.forwarder.Close()
	w.port.Release()
	return nil
}
