package memory

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/redis/rueidis"
)

// A Route is the simulated network between one client and the server. Give each node its own route, to inject faults
// for that node alone. A fault applies to existing connections and to new ones. The methods may be called from any
// goroutine.
type Route struct {
	server *Server

	mu         sync.Mutex
	wires      map[*wire]struct{} // connections that the server has not closed yet
	latency    time.Duration
	linkDelay  time.Duration
	dataDelay  time.Duration
	frozen     Connections
	refused    Connections
	dropPushes bool
	observe    func(command []string)
}

// Connections selects the connections that a fault applies to: tracking connections, data connections or both.
type Connections uint8

const (
	// Links are the tracking connections: those that have sent CLIENT TRACKING ON.
	Links Connections = 1 << iota
	// Data are the connections without tracking, which carry ordinary commands.
	Data

	// None selects no connection. Pass it to Freeze or Refuse to end the fault.
	None Connections = 0
	// All is every connection.
	All = Links | Data
)

// NewRoute returns a route without latency or faults.
func (s *Server) NewRoute() *Route { return &Route{server: s, wires: make(map[*wire]struct{})} }

// Option returns the options of a client that connects over this route.
func (r *Route) Option() rueidis.ClientOption {
	return rueidis.ClientOption{
		InitAddress:  []string{"memory"},
		DialCtxFn:    func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return r.Dial() },
		DisableCache: true, // rueidis's own cache needs OPTIN tracking, which this server lacks
	}
}

// ErrClosed is returned by Dial after Server.Close.
var ErrClosed = errors.New("in-memory Redis: the server is closed")

// Dial returns a new connection.
func (r *Route) Dial() (net.Conn, error) {
	s := r.server
	s.mu.Lock()
	defer s.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case s.closed:
		return nil, ErrClosed
	case r.refused&Data != 0:
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: syscall.ECONNREFUSED}
	}
	w := &wire{route: r}
	w.toServer.changed.L, w.toClient.changed.L = &r.mu, &r.mu
	r.classify(w, Data)
	w.setInstant(s.instant)
	r.wires[w] = struct{}{}
	s.accept(w)
	return w, nil
}

// SetLatency delays all bytes by d in each direction.
func (r *Route) SetLatency(d time.Duration) { r.change(func() { r.latency = d }) }

// DelayLinks adds d to the latency of everything that the server sends on tracking connections. Invalidations and
// heartbeat replies keep their order, so a client can detect the delay, and its guarantees must hold.
func (r *Route) DelayLinks(d time.Duration) { r.change(func() { r.linkDelay = d }) }

// DelayReplies adds d to the latency of replies on data connections. An invalidation on the tracking connection can
// then overtake the reply to an earlier read of the same key.
func (r *Route) DelayReplies(d time.Duration) { r.change(func() { r.dataDelay = d }) }

// Freeze stops the traffic in both directions on the selected connections, and leaves them open. It replaces the
// previous Freeze: connections that are not selected resume, and deliver the bytes that were held.
func (r *Route) Freeze(kinds Connections) {
	r.change(func() {
		r.frozen = kinds
		for w := range r.wires {
			r.classify(w, w.kind)
		}
	})
}

// Cut resets the selected connections, like a TCP reset. Bytes in transit are lost.
func (r *Route) Cut(kinds Connections) {
	r.change(func() {
		for w := range r.wires {
			if w.kind&kinds != 0 {
				w.reset()
			}
		}
	})
}

// Refuse refuses new connections of the selected kinds, and accepts all others. Every connection begins as Data, so
// refusing Data makes every Dial fail. Refusing Links resets a connection when it sends CLIENT TRACKING ON.
func (r *Route) Refuse(kinds Connections) { r.change(func() { r.refused = kinds }) }

// DropPushes discards invalidations, while replies still arrive. No real server does that, and a client cannot detect
// it, so the guarantees do not hold.
func (r *Route) DropPushes(drop bool) { r.change(func() { r.dropPushes = drop }) }

// Observe calls f before the server executes a command from this route. If f blocks, only that connection waits.
func (r *Route) Observe(f func(command []string)) { r.change(func() { r.observe = f }) }

// Open returns the number of this route's connections that are still open on the server's side.
func (r *Route) Open() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.wires)
}

func (r *Route) change(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

// classify marks a connection as Links or Data, and freezes it if that kind is frozen. The caller holds r.mu.
func (r *Route) classify(w *wire, kind Connections) {
	w.kind = kind
	for _, l := range []*lane{&w.toServer, &w.toClient} {
		l.frozen = r.frozen&kind != 0
		l.changed.Broadcast()
	}
}

// setInstant applies Server.SetInstant to the connection. The caller holds the route's mutex.
func (w *wire) setInstant(instant bool) {
	for _, l := range []*lane{&w.toServer, &w.toClient} {
		l.instant = instant
		l.changed.Broadcast()
	}
}

// reset makes both ends of the connection fail with ECONNRESET. The caller holds the route's mutex.
func (w *wire) reset() {
	err := &net.OpError{Op: "read", Net: "memory", Err: syscall.ECONNRESET}
	w.toServer.fail(err)
	w.toClient.fail(err)
}

// The server calls the methods below for its end of the connection.

func (w *wire) received(command []string) {
	w.route.mu.Lock()
	observe := w.route.observe
	w.route.mu.Unlock()
	if observe != nil {
		observe(command)
	}
}

func (w *wire) becomeLink() {
	w.route.change(func() {
		if w.route.classify(w, Links); w.route.refused&Links != 0 {
			w.reset()
		}
	})
}

func (w *wire) send(data []byte, isPush bool) {
	r := w.route
	r.mu.Lock()
	defer r.mu.Unlock()
	delay := r.latency + r.dataDelay
	if w.kind == Links {
		delay = r.latency + r.linkDelay
	}
	if !isPush || !r.dropPushes {
		w.toClient.add(data, delay)
	}
}

// hangUp closes the server's end of the connection. The client still gets the replies in transit, and then io.EOF.
func (w *wire) hangUp() {
	w.route.change(func() {
		w.toServer.fail(net.ErrClosed)
		w.toClient.end()
		delete(w.route.wires, w)
	})
}
