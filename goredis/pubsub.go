package goredis

import (
	"net"
	"syscall"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A Pub/Sub message may announce a write, so it orders later reads as a synchronizing command does. Messages bypass the
// hooks for commands. So DialHook wraps the connection of a subscription, and sees each message before go-redis does.

// A subscriber is told of messages. The channel is "" if it is unknown.
type subscriber interface {
	noteMessage(channel string)
}

func (a *attachment) noteMessage(channel string) {
	if !a.closed.Load() && !adapter.UnderOneOf(channel, a.unordered) {
		a.registration.synchronize()
	}
}

// watchMessages wraps a connection, unless the same hook has done so further down the chain.
func watchMessages(conn net.Conn, s subscriber) net.Conn {
	if watched, ok := conn.(interface{ reportsTo(subscriber) bool }); ok && watched.reportsTo(s) {
		return conn
	}
	watched := &watchedConn{Conn: conn, scanner: messageScanner{subscriber: s}}
	if socket, ok := conn.(syscall.Conn); ok {
		return watchedSocket{watched, socket}
	}
	return watched
}

// A watchedConn scans all that is read from it.
type watchedConn struct {
	net.Conn
	scanner messageScanner
}

func (c *watchedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	c.scanner.scan(buffer[:n])
	return n, err
}

// NetConn lets go-redis find the socket below a TLS connection.
func (c *watchedConn) NetConn() net.Conn { return c.Conn }

func (c *watchedConn) reportsTo(s subscriber) bool { return c.scanner.subscriber == s }

// A watchedSocket keeps go-redis's health check working, which peeks at the socket.
type watchedSocket struct {
	*watchedConn
	socket syscall.Conn
}

func (s watchedSocket) SyscallConn() (syscall.RawConn, error) { return s.socket.SyscallConn() }
