package broadcasttest

import (
	"context"
	"net"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
)

// A Proxy forwards TCP connections to a broker. It injects network faults without touching the broker.
type Proxy struct{ forwarder *forward.Forwarder }

// NewProxy listens on a free loopback port and forwards to target until the test ends.
func NewProxy(t testing.TB, target string) *Proxy {
	t.Helper()
	forwarder, err := forward.New(target)
	if err != nil {
		t.Fatalf("broadcasttest: proxy: %v", err)
	}
	t.Cleanup(forwarder.Close)
	return &Proxy{forwarder}
}

// Addr returns the address on which the proxy listens.
func (p *Proxy) Addr() string { return p.forwarder.Addr() }

// Dial connects to the proxy. Use it as the dial function of a client that learns addresses from the broker, and would
// otherwise bypass the proxy.
func (p *Proxy) Dial(ctx context.Context, dialer *net.Dialer) (net.Conn, error) {
	return dialer.DialContext(ctx, "tcp", p.Addr())
}

// Lead forwards new connections to another target, and leaves existing connections alone, like a DNS failover.
func (p *Proxy) Lead(target string) { p.forwarder.Lead(target) }

// Break closes all current connections. New connections work.
func (p *Proxy) Break() { p.forwarder.Cut("") }

// Refuse closes all current connections, and closes each new connection at once, until heal is called.
func (p *Proxy) Refuse() (heal func()) { return p.forwarder.Refuse() }

// BlackHole simulates a network that drops all packets, until heal is called. Connections stay open and new connections
// are accepted, but no byte is forwarded. The dropped bytes are lost, so heal closes the connections that had any.
func (p *Proxy) BlackHole() (heal func()) { return p.forwarder.BlackHole() }

// Close stops the proxy and waits for its goroutines.
func (p *Proxy) Close() { p.forwarder.Close() }
