package harness

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

// A socket keeps virtual time from advancing. So servers and proxies in a bubble have addresses that only dialVirtual knows.
const virtualDomain = ".invalid:6379"

var (
	dialers      sync.Map // func() (net.Conn, error) by address
	addressCount atomic.Int64
)

func newVirtualAddress(t testing.TB, dial func() (net.Conn, error)) string {
	address := fmt.Sprint("redis", addressCount.Add(1), virtualDomain)
	dialers.Store(address, dial)
	t.Cleanup(func() { dialers.Delete(address) })
	return address
}

func isVirtualAddress(address string) bool { return strings.HasSuffix(address, virtualDomain) }

func dialVirtual(_ context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
	dial, ok := dialers.Load(address)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	return dial.(func() (net.Conn, error))()
}

// A virtualListener accepts the connections of dialVirtual. It is its own net.Addr.
type virtualListener struct {
	address string
	dialed  chan net.Conn
	closed  chan struct{}
}

func listenVirtual(t testing.TB) net.Listener {
	l := &virtualListener{dialed: make(chan net.Conn), closed: make(chan struct{})}
	l.address = newVirtualAddress(t, l.dial)
	return l
}

func (l *virtualListener) dial() (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.dialed <- server:
		return client, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

func (l *virtualListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.dialed:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *virtualListener) Close() error {
	close(l.closed)
	return nil
}

func (l *virtualListener) Addr() net.Addr  { return l }
func (l *virtualListener) Network() string { return "virtual" }
func (l *virtualListener) String() string  { return l.address }
