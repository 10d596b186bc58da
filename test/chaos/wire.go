package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/Shopify/toxiproxy/v2/stream"
	"github.com/Shopify/toxiproxy/v2/toxics"
	"github.com/rs/zerolog"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

func init() { zerolog.SetGlobalLevel(zerolog.Disabled) } // toxics log

// A wire is the way of one node's connections of one kind to Redis: a proxy that passes bytes on until a fault poisons it.
//
// The toxics are toxiproxy's. Its own proxy is not used, since it comes to a standstill when a connection breaks while a toxic is being added
// or removed, which here is all the time.
type wire struct {
	name     string
	upstream func() string // where the next connection leads
	port     *ports.Port   // stays reserved while connections are refused
	address  string
	free     chan struct{} // holds a token while no fault has the wire

	mu          sync.Mutex
	forwarder   *forward.Forwarder // nil while connections are refused
	connections map[*proxied]struct{}
	toxics      [2]toxics.Toxic // by direction, for new connections
}

// A direction is one of the two ways that bytes go.
type direction int

const (
	up   direction = iota // to Redis
	down                  // from Redis
)

func newWire(name, host string, upstream func() string) (*wire, error) {
	port, err := ports.Reserve(0)
	if err != nil {
		return nil, fmt.Errorf("chaos: wire %s: %w", name, err)
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port.Number)))
	if err != nil {
		port.Release()
		return nil, fmt.Errorf("chaos: wire %s: %w", name, err)
	}
	w := &wire{name: name, upstream: upstream, port: port, address: listener.Addr().String(), free: make(chan struct{}, 1), connections: map[*proxied]struct{}{}}
	w.toxics = [2]toxics.Toxic{new(toxics.NoopToxic), new(toxics.NoopToxic)}
	w.serve(listener)
	w.release()
	return w, nil
}

func (w *wire) serve(listener net.Listener) {
	dial := func(string) (net.Conn, error) { return net.Dial("tcp", w.upstream()) }
	options := forward.Options{Listener: listener, Dial: dial, Relay: w.relay}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forwarder, _ = options.New(w.name) // it fails only without a listener
}

// relay passes one connection through the toxics until either side, or a fault, ends it.
func (w *wire) relay(c *forward.Conn) (requests, replies func()) {
	p := &proxied{near: c.Client.(*net.TCPConn), far: c.Server.(*net.TCPConn)}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.connections[p] = struct{}{}
	p.start(w.toxics)
	return p.work.Wait, func() {
		p.work.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.connections, p)
	}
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

// poison takes the wire and has all that goes in the directions pass the toxic, on present connections and new ones.
func (w *wire) poison(ctx context.Context, toxic toxics.Toxic, directions ...direction) error {
	if err := w.take(ctx); err != nil {
		return err
	}
	return w.setToxic(ctx, toxic, directions...)
}

// cure lets everything pass again and releases the wire. What was held back is passed on; connections of which a black hole has swallowed
// something are closed.
func (w *wire) cure(ctx context.Context) error {
	defer w.release()
	return w.setToxic(ctx, new(toxics.NoopToxic), up, down)
}

func (w *wire) setToxic(ctx context.Context, toxic toxics.Toxic, directions ...direction) error {
	w.mu.Lock()
	var changes sync.WaitGroup
	for _, d := range directions {
		w.toxics[d] = toxic
		for p := range w.connections {
			changes.Go(func() { p.ways[d].change(toxic) })
		}
	}
	w.mu.Unlock()
	changed := make(chan struct{})
	go func() {
		changes.Wait()
		close(changed)
	}()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("chaos: wire %s: a toxic does not take: %w", w.name, ctx.Err())
	}
}

// refuse takes the wire, ends its connections and refuses new ones, until accept.
func (w *wire) refuse(ctx context.Context) error {
	if err := w.take(ctx); err != nil {
		return err
	}
	w.cut()
	return nil
}

func (w *wire) accept(context.Context) error {
	defer w.release()
	listener, err := net.Listen("tcp", w.address)
	if err != nil {
		return fmt.Errorf("chaos: wire %s: %w", w.name, err)
	}
	w.serve(listener)
	return nil
}

// renew ends all connections. New ones lead where the name leads now.
func (w *wire) renew(ctx context.Context) error {
	if err := w.refuse(ctx); err != nil {
		return err
	}
	return w.accept(ctx)
}

func (w *wire) cut() {
	w.mu.Lock()
	forwarder := w.forwarder
	w.forwarder = nil
	w.mu.Unlock()
	if forwarder != nil {
		forwarder.Close()
	}
}

func (w *wire) close() error {
	defer w.port.Release()
	w.cut()
	return nil
}

// proxied is one connection through a wire.
type proxied struct {
	near, far *net.TCPConn
	ways      [2]*way // by direction
	work      sync.WaitGroup
}

func (p *proxied) start(by [2]toxics.Toxic) {
	for d, ends := range [2][2]*net.TCPConn{up: {p.near, p.far}, down: {p.far, p.near}} {
		y := newWay()
		p.ways[d] = y
		y.run(by[d])
		p.work.Go(func() { y.read(ends[0]) })
		p.work.Go(func() {
			y.write(ends[1])
			p.close()
			close(y.over)
		})
	}
}

func (p *proxied) close() {
	_ = p.near.Close() // A closed connection is as good.
	_ = p.far.Close()
}

// A way is one direction of a connection: read → in → toxic → out → write.
type way struct {
	in   chan *stream.StreamChunk
	out  chan *stream.StreamChunk
	over chan struct{} // closed when nothing is written any more
	stub *toxics.ToxicStub

	mu      sync.Mutex // held while the toxic is changed
	current toxics.Toxic
}

// heldBack is how many pieces a toxic may hold back before the sender is.
const heldBack = 1024

func newWay() *way {
	y := &way{in: make(chan *stream.StreamChunk, heldBack), out: make(chan *stream.StreamChunk), over: make(chan struct{})}
	y.stub = toxics.NewToxicStub(y.in, y.out)
	return y
}

func (y *way) run(toxic toxics.Toxic) {
	y.current = toxic
	go y.stub.Run(&toxics.ToxicWrapper{Toxic: toxic, Toxicity: 1})
}

// change puts a toxic in the place of the current one.
func (y *way) change(toxic toxics.Toxic) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if !y.stub.InterruptToxic() {
		return // the way is over
	}
	if cleanup, ok := y.current.(toxics.CleanupToxic); ok {
		cleanup.Cleanup(y.stub)
		if y.stub.Closed() {
			return
		}
	}
	y.run(toxic)
}

func (y *way) read(from *net.TCPConn) {
	defer close(y.in)
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if n > 0 {
			select {
			case y.in <- &stream.StreamChunk{Data: bytes.Clone(buffer[:n]), Timestamp: time.Now()}:
			case <-y.over:
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// write passes on what the toxic lets through. After a failure it goes on taking, so that the toxic can always be interrupted.
func (y *way) write(to *net.TCPConn) {
	failed := false
	for chunk := range y.out {
		if failed {
			continue
		}
		if _, err := to.Write(chunk.Data); err != nil {
			failed = true
			_ = to.Close() // ends the reader of the other way
		}
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	if _, reset := y.current.(*toxics.ResetToxic); reset {
		_ = to.SetLinger(0)
	}
}
