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

// conn is a connection whose server is known.
type conn struct {
	net.Conn
	server ID
	addr   *remoteAddr
	cut    atomic.Bool
	closed func()
}

var errCut = errors.New("the connection was closed because the server is no longer the one to talk to")

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && c.cut.Load() {
		err = errCut
	}
	return n, err
}

func (c *conn) RemoteAddr() net.Addr { return c.addr }

// NetConn returns what is under a TLS connection, or under this one.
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

// end closes the connection under whoever uses it. Under TLS, Close would wait for a peer that may be gone.
func (c *conn) end() {
	c.cut.Store(true)
	_ = c.NetConn().Close()
}

// remoteAddr is the address of a server together with the credentials that it was shown. When rueidis asks for credentials with the address, it is
// given the same ones. So who issues them is asked once for each connection.
type remoteAddr struct {
	net.Addr
	shown atomic.Pointer[credentials]
}

type credentials struct {
	rueidis.AuthCredentials
	err error
}

// sharingCredentials returns an option whose AuthCredentialsFn knows the addresses of this package.
func sharingCredentials(option rueidis.ClientOption) rueidis.ClientOption {
	ask := option.AuthCredentialsFn
	if ask == nil {
		return option
	}
	option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		if addr, ok := about.Address.(*remoteAddr); ok {
			if shown := addr.shown.Swap(nil); shown != nil {
				return shown.AuthCredentials, shown.err
			}
			about.Address = addr.Addr
		}
		return ask(about)
	}
	return option
}

// errCredentials means that the server was not asked who it is, since there are no credentials for it.
var errCredentials = errors.New("no credentials")

// reach connects to the address of an option, as rueidis would, and asks who is there. It may return a connection together with an error, which is
// then what the server said, or did not.
func reach(ctx context.Context, option *rueidis.ClientOption) (*conn, error) {
	raw, err := Dial(ctx, *option)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, addr: &remoteAddr{Addr: raw.RemoteAddr()}}
	username, password := option.Username, option.Password
	if option.AuthCredentialsFn != nil {
		shown := new(credentials)
		shown.AuthCredentials, shown.err = option.AuthCredentialsFn(rueidis.AuthCredentialsContext{Address: raw.RemoteAddr()})
		c.addr.shown.Store(shown)
		if shown.err != nil {
			return c, errors.Join(errCredentials, shown.err)
		}
		username, password = shown.Username, shown.Password
	}
	if !option.AlwaysRESP2 { // else there may be a proxy that ends a connection for an unknown question
		c.server, err = Ask(ctx, raw, username, password)
	}
	if plain, ok := c.NetConn().(*net.TCPConn); ok && option.DisableTCPNoDelay {
		_ = plain.SetNoDelay(false) // rueidis does it only with a connection whose type it knows
	}
	return c, err
}

// answered reports whether an error of reach leaves nothing to come on the connection.
func answered(err error) bool {
	_, isReply := secret.AsType[reply.HandshakeError](err)
	return isReply || errors.Is(err, errCredentials)
}

// Dial makes a connection to the first address of an option, as rueidis would. Nobody is asked anything.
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
