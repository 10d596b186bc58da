package gossip_test

import (
	"bytes"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// virtual runs a test in virtual time, on a network in memory.
func virtual(t *testing.T, test func(*testing.T, *harness)) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(patience) }) // time stops when the bubble ends, and memberlist's last probe waits for its timeout
		test(t, inMemory(nil))
	})
}

// A memoryNetwork stands in for the loopback device, because a socket keeps virtual time from advancing.
type memoryNetwork struct {
	mu       sync.Mutex
	open     map[string]*memoryPorts // by address
	lastPort int
}

func (n *memoryNetwork) listen(_ string, port int) (endpoint, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if port == 0 {
		n.lastPort++
		port = n.lastPort
	}
	if n.open[hostPort(port)] != nil {
		return nil, syscall.EADDRINUSE
	}
	p := &memoryPorts{
		network: n, port: port,
		packets: make(chan *memberlist.Packet, 1024), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	n.open[hostPort(port)] = p
	return p, nil
}

func (n *memoryNetwork) at(address string) *memoryPorts {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.open[address]
}

// memoryPorts are the UDP and TCP ports of a node on a memoryNetwork.
type memoryPorts struct {
	network *memoryNetwork
	port    int
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
}

func (p *memoryPorts) GetAutoBindPort() int                { return p.port }
func (p *memoryPorts) PacketCh() <-chan *memberlist.Packet { return p.packets }
func (p *memoryPorts) StreamCh() <-chan net.Conn           { return p.streams }

func (p *memoryPorts) FinalAdvertiseAddr(host string, port int) (net.IP, int, error) {
	if host == "" {
		host, port = "127.0.0.1", p.port
	}
	return net.ParseIP(host).To4(), port, nil
}

// WriteToAddress drops the packet if nobody listens or the receiver's buffer is full.
func (p *memoryPorts) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if other := p.network.at(to.Addr); other != nil {
		from := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(hostPort(p.port)))
		select {
		case other.packets <- &memberlist.Packet{Buf: bytes.Clone(b), From: from, Timestamp: time.Now()}:
		default:
		}
	}
	return time.Now(), nil
}

func (p *memoryPorts) DialAddressTimeout(to memberlist.Address, _ time.Duration) (net.Conn, error) {
	if other := p.network.at(to.Addr); other != nil {
		near, far := net.Pipe()
		select {
		case other.streams <- far:
			return near, nil
		case <-other.closed:
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

func (p *memoryPorts) Shutdown() error {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	if p.network.open[hostPort(p.port)] == p {
		delete(p.network.open, hostPort(p.port))
		close(p.closed)
	}
	return nil
}
