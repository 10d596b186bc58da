package dial

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"unsafe"
)

// A Conn is a connection that can be closed while it is in use.
type Conn struct {
	net.Conn
	Server  ID // zero unless the server was asked for its identity
	aborted atomic.Bool
	closed  func()
}

// ErrAborted is the error of a read on a connection that Abort has closed.
var ErrAborted = errors.New("the connection was closed because the server is no longer the one to talk to")

func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && c.aborted.Load() {
		err = ErrAborted
	}
	return n, err
}

// WriteString makes rueidis's bufio.Writer pass a large value straight to the socket. Otherwise it would copy the value
// through its buffer, with one system call for each part. The bytes stay those of s, which is safe because a Write must
// neither change nor keep them.
func (c *Conn) WriteString(s string) (int, error) {
	return c.Write(unsafe.Slice(unsafe.StringData(s), len(s)))
}

// NetConn returns the underlying connection, below TLS if there is TLS.
func (c *Conn) NetConn() net.Conn { return belowTLS(c.Conn) }

// OnClose registers a function that the first Close calls. Call it before the connection is used.
func (c *Conn) OnClose(do func()) { c.closed = sync.OnceFunc(do) }

func belowTLS(c net.Conn) net.Conn {
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn()
	}
	return c
}

// Close closes the connection, after it has called the function from OnClose.
func (c *Conn) Close() error {
	if c.closed != nil {
		c.closed()
	}
	return c.Conn.Close()
}

// Abort closes the connection while it may be in use.
// It bypasses TLS, whose Close would wait for a peer that may be gone.
func (c *Conn) Abort() {
	c.aborted.Store(true)
	_ = c.NetConn().Close()
}
