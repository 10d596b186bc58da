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

// A Route is the network between one client and the server. Give each node a route of its own to disturb it alone. Its methods may be called from
// any goroutine. A fault applies to existing connections and to new ones.
type Route struct {
	server *Server

	mu         sync.Mutex
	wires      map[*wire]struct{} // until the server has seen their end
	latency    time.Duration
	linkDelay  time.Duration
	dataDelay  time.Duration
	frozen     Connections
	refused    Connections
	dropPushes bool
	observe    func(command []string)
}

// Connections is a set of kinds of connections.
type Connections uint8

const (
	// Links are the connections that have asked for CLIENT TRACKING.
	Links Connections = 1 << iota
	// Data are all other connections.
	Data

	// None is the empty set, which ends a fault.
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
		DisableCache: true, // the cache of rueidis needs another kind of tracking
	}
}

// ErrClosed is returned by Dial after Server.Close.
var ErrClosed = errors.New("memoryredis: the server is closed")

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
	r.wires[w] = struct{}{}
	s.accept(w)
	return w, nil
}

// SetLatency delays all bytes by d in each direction.
func (r *Route) SetLatency(d time.Duration) { r.change(func() { r.latency = d }) }

// DelayLinks adds d to the latency of what the server sends on links. Pushes and replies keep their order, so the guarantees must hold.
func (r *Route) DelayLinks(d time.Duration) { r.change(func() { r.linkDelay = d }) }

// DelayReplies adds d to the latency of what the server sends on data connections. So a push overtakes the reply of an earlier read.
func (r *Route) DelayReplies(d time.Duration) { r.change(func() { r.dataDelay = d }) }

// Freeze stops both directions of these connections and leaves them open. All others go on, and deliver what was held.
func (r *Route) Freeze(kinds Connections) {
	r.change(func() {
		r.frozen = kinds
		for w := range r.wires {
			r.classify(w, w.kind)
		}
	})
}

// Cut resets these connections. Bytes in transit are lost.
func (r *Route) Cut(kinds Connections) {
	r.change(func() {
		for w := range r.wires {
			if w.kind&kinds != 0 {
				w.reset()
			}
		}
	})
}

// Refuse refuses new connections of these kinds, and accepts all others. Every connection begins as Data. A link is reset when it asks for tracking.
func (r *Route) Refuse(kinds Connections) { r.change(func() { r.refused = kinds }) }

// DropPushes loses invalidations while replies go on. No real server does that, and no client can notice it: the guarantees do not hold.
func (r *Route) DropPushes(drop bool) { r.change(func() { r.dropPushes = drop }) }

// Observe calls f before the server executes a command from this route. f may block, which holds up that connection alone.
func (r *Route) Observe(f func(command []string)) { r.change(func() { r.observe = f }) }

// Open returns the number of connections whose end the server has not seen.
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

// classify sets the kind of a connection and applies the faults of that kind. The caller holds r.mu.
func (r *Route) classify(w *wire, kind Connections) {
	w.kind = kind
	for _, l := range []*lane{&w.toServer, &w.toClient} {
		l.frozen = r.frozen&kind != 0
		l.changed.Broadcast()
	}
}

// reset needs the lock of the route.
func (w *wire) reset() {
	err := &net.OpError{Op: "read", Net: "memory", Err: syscall.ECONNRESET}
	w.toServer.fail(err)
	w.toClient.fail(err)
}

// The methods below are the server's side of a wire.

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

// hangUp ends the connection after the replies that are in transit.
func (w *wire) hangUp() {
	w.route.change(func() {
		w.toServer.fail(net.ErrClosed)
		w.toClient.end()
		delete(w.route.wires, w)
	})
}
