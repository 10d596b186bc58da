package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// A conn is a connection to an identified server.
type conn struct {
	net.Conn
	server  ID
	addr    *remoteAddr
	aborted atomic.Bool
	closed  func()
}

var errAborted = errors.New("the connection was closed because the server is no longer the one to talk to")

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && c.aborted.Load() {
		err = errAborted
	}
	return n, err
}

func (c *conn) RemoteAddr() net.Addr { return c.addr }

// NetConn returns the underlying connection, below TLS if there is TLS.
func (c *conn) NetConn() net.Conn {
	if secure, ok := c.Conn.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn()
	}
	return c.Conn
}

func (c *conn) Close() error {
	if c.closed != nil {
		c.closed()
	}
	return c.Conn.Close()
}

// abort closes the connection while it may be in use. It bypasses TLS, whose Close would wait for a peer that may be gone.
func (c *conn) abort() {
	c.aborted.Store(true)
	_ = c.NetConn().Close()
}

// A remoteAddr is a server's address with the credentials that the handshake used. rueidis receives the same credentials when it asks
// with this address, so AuthCredentialsFn is called once per connection.
type remoteAddr struct {
	net.Addr
	used atomic.Pointer[credentials]
}

type credentials struct {
	rueidis.AuthCredentials
	err error
}

// sharingCredentials returns an option whose AuthCredentialsFn reuses the credentials in a remoteAddr.
func sharingCredentials(option rueidis.ClientOption) rueidis.ClientOption {
	ask := option.AuthCredentialsFn
	if ask == nil {
		return option
	}
	option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		if addr, ok := about.Address.(*remoteAddr); ok {
			if used := addr.used.Swap(nil); used != nil {
				return used.AuthCredentials, used.err
			}
			about.Address = addr.Addr
		}
		return ask(about)
	}
	return option
}

// errCredentials means that the server was not identified, because AuthCredentialsFn failed.
var errCredentials = errors.New("no credentials")

// dialAndIdentify dials as rueidis would, and identifies the server. If only the identification fails, it returns both the connection
// and the error.
func dialAndIdentify(ctx context.Context, option *rueidis.ClientOption) (*conn, error) {
	raw, err := Dial(ctx, *option)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, addr: &remoteAddr{Addr: raw.RemoteAddr()}}
	username, password := option.Username, option.Password
	if option.AuthCredentialsFn != nil {
		used := new(credentials)
		used.AuthCredentials, used.err = option.AuthCredentialsFn(rueidis.AuthCredentialsContext{Address: raw.RemoteAddr()})
		c.addr.used.Store(used)
		if used.err != nil {
			return c, errors.Join(errCredentials, used.err)
		}
		username, password = used.Username, used.Password
	}
	if !option.AlwaysRESP2 { // a RESP2 proxy may close the connection on an unknown command
		c.server, err = Ask(ctx, raw, username, password)
	}
	if plain, ok := c.NetConn().(*net.TCPConn); ok && option.DisableTCPNoDelay {
		_ = plain.SetNoDelay(false) // rueidis does this only for connection types that it knows
	}
	return c, err
}

// isRefusal reports whether dialAndIdentify failed with an error reply or without credentials. No reply is outstanding then.
func isRefusal(err error) bool {
	_, isReply := secret.AsType[reply.HandshakeError](err)
	return isReply || errors.Is(err, errCredentials)
}

// Dial connects to the first address of an option, as rueidis would. It sends no command.
func Dial(ctx context.Context, option rueidis.ClientOption) (net.Conn, error) {
	address, dialer := option.InitAddress[0], option.Dialer
	dialer.KeepAlive = cmp.Or(dialer.KeepAlive, rueidis.DefaultTCPKeepAlive)
	switch {
	case option.DialCtxFn != nil:
		return option.DialCtxFn(ctx, address, &dialer, option.TLSConfig)
	case option.DialFn != nil:
		return option.DialFn(address, &dialer, option.TLSConfig)
	case option.TLSConfig != nil:
		return (&tls.Dialer{NetDialer: &dialer, Config: option.TLSConfig}).DialContext(ctx, "tcp", address)
	}
	return dialer.DialContext(ctx, "tcp", address)
}
