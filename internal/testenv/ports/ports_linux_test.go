package ports

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestPortStaysReservedWhileItsServerIsStopped(t *testing.T) {
	p := ForTest(t)
	for range 2 {
		if _, err := net.Dial("tcp", p.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial without a server: %v", err)
		}
		if _, err := Reserve(p.Number); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("a second reservation: %v", err)
		}
		listener, err := net.Listen("tcp", p.Addr())
		testutil.Check(t, err)
		testutil.Check(t, listener.Close())
	}
	p.Release()
	if _, err := p.socket.Stat(); err == nil {
		t.Error("the socket is open after Release")
	}
}
