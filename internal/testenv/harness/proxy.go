package harness

import (
	"bufio"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// A Proxy is a network between nodes and a server that a test can disturb. It recognizes invalidation links by the CLIENT TRACKING that they
// send. All other connections carry data.
type Proxy struct {
	forwarder *forward.Forwarder
	heal      func() // ends Refuse
	gates     [flows]forward.Gate

	mu        sync.Mutex
	conns     map[*proxied]struct{}
	intercept func(args []string) ([]string, bool)
	seen      []Request
}

// Flow is what a gate holds back.
type Flow int

// The flows of a proxy.
const (
	LinkRequests Flow = iota // from the node, on its invalidation link
	LinkReplies              // to the node, pushes included
	DataRequests
	DataReplies
	flows
)

// Both directions of the link, and of all connections.
var (
	WholeLink    = []Flow{LinkRequests, LinkReplies}
	WholeNetwork = []Flow{LinkRequests, LinkReplies, DataRequests, DataReplies}
)

// Request is a command that a node sent.
type Request struct {
	Args []string
	Link bool
}

// Is reports whether the request begins with these words, whatever their case.
func (r Request) Is(words ...string) bool {
	return len(r.Args) >= len(words) && slices.EqualFunc(r.Args[:len(words)], words, strings.EqualFold)
}

// StartProxy starts a proxy that ends with the test.
func StartProxy(t testing.TB, server Redis) *Proxy {
	t.Helper()
	var options forward.Options
	if isVirtualAddress(server.Addr()) {
		options.Listener = listenVirtual(t)
		options.Dial = func(address string) (net.Conn, error) { return dialVirtual(context.Background(), address, nil, nil) }
	}
	return startProxy(t, options, server.Addr())
}

func startProxy(t testing.TB, options forward.Options, address string) *Proxy {
	t.Helper()
	p := &Proxy{conns: make(map[*proxied]struct{}), heal: func() {}}
	options.Relay = p.relay
	var err error
	p.forwarder, err = options.New(address)
	Check(t, err)
	t.Cleanup(p.forwarder.Close)
	return p
}

// Addr returns the address that nodes connect to.
func (p *Proxy) Addr() string { return p.forwarder.Addr() }

// Hold stops flows without a sign to either side: the connections stay open.
func (p *Proxy) Hold(flows ...Flow) {
	for _, f := range flows {
		p.gates[f].Shut()
	}
}

// Release lets go what hold stopped, in order.
func (p *Proxy) Release(flows ...Flow) {
	for _, f := range flows {
		p.gates[f].Open()
	}
}

// Step lets one portion of what hold stopped go: what came in one read.
func (p *Proxy) Step(t testing.TB, f Flow) {
	t.Helper()
	if !p.gates[f].Step(Patience) {
		t.Fatalf("nothing is held back within %v", Patience)
	}
}

// Cut closes the connections that match.
func (p *Proxy) Cut(match func(link bool) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if match(c.link.Load()) {
			c.Close()
		}
	}
}

// IsLink makes Cut close the invalidation links.
func IsLink(link bool) bool { return link }

// Refuse closes all connections and every new one at once, until it is called with false.
func (p *Proxy) Refuse(yes bool) {
	if yes {
		p.heal = p.forwarder.Refuse()
	} else {
		p.heal()
	}
}

// RefuseLinks cuts the links and lets no new one come up, until it is called with false. Data goes on.
func (p *Proxy) RefuseLinks(yes bool) {
	if !yes {
		p.SetIntercept(nil)
		return
	}
	p.SetIntercept(NoTracking)
	p.Cut(IsLink)
}

// NoTracking closes every connection that would become a link.
func NoTracking(args []string) ([]string, bool) {
	return args, !Request{Args: args}.Is("CLIENT", "TRACKING")
}

// SetIntercept gives the proxy a function that sees each command before it is forwarded. It returns what to forward in its place, or
// false to close the connection.
func (p *Proxy) SetIntercept(f func(args []string) ([]string, bool)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.intercept = f
}

// Requests returns the commands seen so far that match.
func (p *Proxy) Requests(match func(Request) bool) []Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	var matching []Request
	for _, r := range p.seen {
		if match(r) {
			matching = append(matching, r)
		}
	}
	return matching
}

// Count returns how many commands have begun with these words.
func (p *Proxy) Count(words ...string) int {
	return len(p.Requests(func(r Request) bool { return r.Is(words...) }))
}

// proxied is one connection through the proxy.
type proxied struct {
	*forward.Conn
	proxy *Proxy
	link  atomic.Bool
}

func (p *Proxy) relay(conn *forward.Conn) (requests, replies func()) {
	c := &proxied{Conn: conn, proxy: p}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns[c] = struct{}{}
	return c.forwardRequests, c.forwardReplies
}

func (c *proxied) forget() {
	c.proxy.mu.Lock()
	defer c.proxy.mu.Unlock()
	delete(c.proxy.conns, c)
}

func (c *proxied) pass(ofLink, ofData Flow) bool {
	f := ofData
	if c.link.Load() {
		f = ofLink
	}
	return c.proxy.gates[f].Pass(c.Done)
}

func (c *proxied) forwardRequests() {
	defer c.forget()
	from := bufio.NewReader(c.Client)
	for {
		args, err := memory.ReadCommand(from)
		if err != nil {
			return
		}
		if (Request{Args: args}).Is("CLIENT", "TRACKING", "ON") {
			c.link.Store(true)
		}
		c.proxy.mu.Lock()
		c.proxy.seen = append(c.proxy.seen, Request{Args: args, Link: c.link.Load()})
		intercept := c.proxy.intercept
		c.proxy.mu.Unlock()
		if intercept != nil {
			var pass bool
			if args, pass = intercept(args); !pass {
				return
			}
		}
		if !c.pass(LinkRequests, DataRequests) {
			return
		}
		if _, err := c.Server.Write(resp.AppendCommand(nil, args...)); err != nil {
			return
		}
	}
}

func (c *proxied) forwardReplies() {
	buffer := make([]byte, 32<<10)
	for {
		n, err := c.Server.Read(buffer)
		if n > 0 {
			if !c.pass(LinkReplies, DataReplies) {
				return
			}
			if _, err := c.Client.Write(buffer[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}
