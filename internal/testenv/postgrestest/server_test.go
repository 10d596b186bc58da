//go:build full

package postgrestest

import (
	"net"
	"net/url"
	"testing"
)

func TestServerStopsAndStartsAgain(t *testing.T) {
	s := Start(t)
	address := func() string {
		u, err := url.Parse(s.URL())
		if err != nil {
			t.Fatal(err)
		}
		return u.Host
	}()
	reachable := func() bool {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return false
		}
		return conn.Close() == nil
	}
	if !reachable() {
		t.Fatal("a server that has started takes no connection")
	}
	s.Stop()
	if reachable() {
		t.Fatal("a stopped server takes connections")
	}
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !reachable() {
		t.Fatal("a server that was started again takes no connection")
	}
}
