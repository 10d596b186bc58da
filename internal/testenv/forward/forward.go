// Package forward passes TCP connections on, for tests: as a name does that leads to servers, or a network that fails.
package forward

import (
	"net"
	"sync"
	"sync/atomic"
)

// Options change how a [Forwarder] passes bytes on. The zero value copies them unchanged over TCP.
type Options struct {
	// Listener accepts the clients, and is closed with the forwarder. Default: a loopback port.
	Listener net.Listener

	// Dial connects to a server.
	Dial func(address string) (net.Conn, error)

	// Relay returns the functions that move the bytes of a new connection, one for each direction. Each runs on its own goroutine, and the connection is
	// closed when either returns. Faults do not affect them.
	Relay func(c *Conn) (requests, replies func())
}

// A Conn is a client that has been joined to a server.
type Conn struct {
	Client, Server net.Conn
	Done           <-chan struct{} // closed by Close
	Close          func()          // closes both sides; may be called more than once
}

// A Forwarder listens on a loopback port, and joins each client to the address to which it leads at that moment. Connections stay where they are.
type Forwarder struct {
	options  Options
	listener net.Listener
	running  sync.WaitGroup
	faults   [directionCount]atomic.Pointer[activeFault]

	mu       sync.Mutex
	leads    []string // in turn; if there is none, clients are turned away
	turn     int
	refusing bool
	closed   bool
	clients  map[*Conn]string // and to which address each was led
}

// New returns a forwarder that leads to addresses. The caller closes it.
func New(addresses ...string) (*Forwarder, error) { return Options{}.New(addresses...) }

// New is like the function [New], with options.
func (o Options) New(addresses ...string) (*Forwarder, error) {
	if o.Dial == nil {
		o.Dial = func(address string) (net.Conn, error) { return net.Dial("tcp", address) }
	}
	if o.Listener == nil {
		var err error
		if o.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return nil, err
		}
	}
	f := &Forwarder{options: o, listener: o.Listener, leads: addresses, clients: make(map[*Conn]string)}
	f.running.Go(f.accept)
	return f, nil
}

// Addr returns the host:port that clients are given.
func (f *Forwarder) Addr() string { return f.listener.Addr().String() }

// Lead has new connections go to other addresses, in turn. Without an address they are closed at once.
func (f *Forwarder) Lead(addresses ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leads = addresses
}

// Cut closes the connections to an address, or all if it is empty.
func (f *Forwarder) Cut(address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cutLocked(address)
}

func (f *Forwarder) cutLocked(address string) {
	for c, to := range f.clients {
		if address == "" || address == to {
			c.Close()
		}
	}
}

// Connections returns how many connections there are to an address.
func (f *Forwarder) Connections(address string) (count int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, to := range f.clients {
		if to == address {
			count++
		}
	}
	return count
}

// Refuse closes all connections, and every new one at once, until heal is called.
func (f *Forwarder) Refuse() (heal func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refusing = true
	f.cutLocked("")
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.refusing = false
	}
}

// Close ends all connections, and waits for that.
func (f *Forwarder) Close() {
	_ = f.listener.Close()
	f.mu.Lock()
	f.closed = true
	f.cutLocked("")
	f.mu.Unlock()
	f.running.Wait()
}

func (f *Forwarder) accept() {
	for {
		client, err := f.listener.Accept()
		if err != nil {
			return
		}
		f.mu.Lock()
		if f.refusing || len(f.leads) == 0 {
			_ = client.Close()
		} else {
			f.turn++
			address := f.leads[f.turn%len(f.leads)]
			f.running.Go(func() { f.join(client, address) })
		}
		f.mu.Unlock()
	}
}

// join passes on what a client and the server at an address send.
func (f *Forwarder) join(client net.Conn, address string) {
	defer client.Close()
	server, err := f.options.Dial(address)
	if err != nil {
		return
	}
	done := make(chan struct{})
	c := &Conn{Client: client, Server: server, Done: done, Close: sync.OnceFunc(func() {
		close(done)
		_, _ = client.Close(), server.Close()
	})}
	defer c.Close()
	f.mu.Lock()
	if f.refusing || f.closed {
		f.mu.Unlock()
		return
	}
	f.clients[c] = address
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.clients, c)
	}()
	requests := func() { f.copy(&line{conn: c, to: server}, client, Requests) }
	replies := func() { f.copy(&line{conn: c, to: client}, server, Replies) }
	if f.options.Relay != nil {
		requests, replies = f.options.Relay(c)
	}
	f.running.Go(func() {
		defer c.Close()
		replies()
	})
	requests()
}

// copy moves bytes one way until either side closes.
func (f *Forwarder) copy(to *line, from net.Conn, d Direction) {
	defer to.drain()
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		fault := f.faults[d].Load()
		if fault != nil && fault.BlackHole {
			select {
			case <-fault.healed:
			case <-to.conn.Done:
			}
			return // the bytes are lost, so the stream cannot go on
		}
		if !to.send(buffer[:n], fault) || err != nil {
			return
		}
	}
}
