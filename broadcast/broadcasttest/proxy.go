package broadcasttest

import (
	"context"
	"net"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
)

// Proxy forwards TCP connections to a broker and can misbehave: the faults of a network without touching the broker.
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

// Addr is where to connect to.
func (p *Proxy) Addr() string { return p.forwarder.Addr() }

// Dial connects through the proxy, whatever address is asked for: for clients that learn addresses from the broker.
func (p *Proxy) Dial(ctx context.Context, dialer *net.Dialer) (net.Conn, error) {
	return dialer.DialContext(ctx, "tcp", p.Addr())
}

// Lead forwards new connections to another target, and leaves those that exist where they are: as a name does after a failover.
func (p *Proxy) Lead(target string) { p.forwarder.Lead(target) }

// Break closes all connections. New ones are forwarded.
func (p *Proxy) Break() { p.forwarder.Cut("") }

// Refuse closes all connections and every new one at once, until heal is called.
func (p *Proxy) Refuse() (heal func()) { return p.forwarder.Refuse() }

// BlackHole keeps all connections open, and accepts new ones, but moves no byte until heal is called: as a network whose
// packets vanish. What was swallowed meanwhile is lost: heal closes the connections that had bytes waiting.
func (p *Proxy) BlackHole() (heal func()) { return p.forwarder.BlackHole() }

// Close ends the proxy and waits for it.
func (p *Proxy) Close() { p.forwarder.Close() }
