// Package ports reserves TCP ports for test servers.
//
// A port that is merely free can go to another process before the server starts, or while the server is stopped. Clients of one test would then talk
// to the server of another.
package ports

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
	"testing"
)

// A Port refuses connections until a server listens on it with SO_REUSEADDR, as Go and Redis do. Linux does not assign it to anybody else until
// Release. Other systems cannot hold a port in this way; there it is only known to have been free.
type Port struct {
	Number int
	socket *os.File
}

// Reserve reserves the port with the given number, or any free port for 0.
func Reserve(number int) (*Port, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, fmt.Errorf("ports: %w", err)
	}
	syscall.CloseOnExec(fd)
	p := &Port{socket: os.NewFile(uintptr(fd), "reserved port")}
	// SO_REUSEADDR comes after the bind, so that two reservations exclude each other.
	var bound syscall.Sockaddr
	if err = syscall.Bind(fd, &syscall.SockaddrInet4{Port: number}); err == nil {
		err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	}
	if err == nil {
		bound, err = syscall.Getsockname(fd)
	}
	if err != nil || runtime.GOOS != "linux" {
		p.Release()
	}
	if err != nil {
		return nil, fmt.Errorf("ports: reserve port %d: %w", number, err)
	}
	p.Number = bound.(*syscall.SockaddrInet4).Port
	return p, nil
}

// ForTest reserves a free port until the test ends.
func ForTest(t testing.TB) *Port {
	t.Helper()
	p, err := Reserve(0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Release)
	return p
}

// Addr returns the port's address on the loopback interface.
func (p *Port) Addr() string { return fmt.Sprint("127.0.0.1:", p.Number) }

// Release ends the reservation. It may be called more than once.
func (p *Port) Release() { _ = p.socket.Close() }

// A Set is the ports of one server.
type Set []*Port

// Reserve is like the function [Reserve], and adds the port to the set.
func (s *Set) Reserve(number int) (int, error) {
	p, err := Reserve(number)
	if err != nil {
		return 0, err
	}
	*s = append(*s, p)
	return p.Number, nil
}

// Release releases all ports of the set.
func (s *Set) Release() {
	for _, p := range *s {
		p.Release()
	}
}
