package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// pollingUser may not subscribe to the events of a sentinel. It is also the password.
const pollingUser = "polling"

// A tap is one client's way to a site. It resolves addresses, slows the network, and counts what the client uses. It is no
// proxy, so it also reaches the servers that a cluster or a sentinel names.
type tap struct {
	site        *site
	dialTimeout time.Duration // 0 is the default of each client
	lifetime    time.Duration // of go-redis's connections; 0 is unlimited
	readTimeout time.Duration // of go-redis; 0 is its default, and -1 is none
	poolSize    int           // of go-redis; 0 is its default
	distance    time.Duration // added to each round trip
	polls       bool          // it uses the sentinels as pollingUser
	unhindered  bool          // the site's slow network and its token service do not concern it

	oneConnection bool // rueidis has one shared connection to each server

	refuses                        atomic.Bool // dials fail, as if Redis were down
	dials, commands, tokenRequests atomic.Int64

	mu   sync.Mutex
	open map[*tapped]*redistest.Server
}

func (t *tap) dial(ctx context.Context, address string, dialer *net.Dialer, trust *tls.Config) (net.Conn, error) {
	server := t.site.route(address)
	if server == nil {
		return nil, fmt.Errorf("drills: %q is no server of this drill", address)
	}
	t.dials.Add(1)
	if t.refuses.Load() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	if dialer.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialer.Timeout)
		defer cancel()
	}
	if slow := time.Duration(t.site.handshake.Load()); slow > 0 && !t.unhindered && background.Pause(ctx, slow) != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
	}
	dial, address := dialer.DialContext, server.Addr()
	if trust != nil && server.TLSAddr() != "" {
		dial, address = (&tls.Dialer{NetDialer: dialer, Config: trust}).DialContext, server.TLSAddr()
	}
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if t.distance > 0 {
		conn = newDistantConn(conn, t.distance)
	}
	c := &tapped{Conn: conn, tap: t, pooled: bytes.Contains(debug.Stack(), []byte("go-redis/v9/internal/pool"))}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = map[*tapped]*redistest.Server{}
	}
	t.open[c] = server
	if socket, ok := conn.(syscall.Conn); ok {
		return tappedSocket{c, socket}, nil
	}
	return c, nil
}

// connections counts those that the client has not closed, and those of them that lead to a departed server.
// go-redis closes its own pool of such a server only after a minute, so that pool does not count as departed.
func (t *tap) connections() (all, departed int) {
	t.site.mu.Lock()
	gone := slices.Clone(t.site.departed)
	t.site.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	for c, server := range t.open {
		if !c.pooled && slices.Contains(gone, server) {
			departed++
		}
	}
	return len(t.open), departed
}

type tapped struct {
	net.Conn
	tap    *tap
	pooled bool // by go-redis
}

// A tappedSocket lets go-redis check an idle connection, as it does without a tap.
type tappedSocket struct {
	*tapped
	socket syscall.Conn
}

func (s tappedSocket) SyscallConn() (syscall.RawConn, error) { return s.socket.SyscallConn() }

func (c *tapped) Write(data []byte) (written int, err error) {
	if bytes.HasPrefix(data, []byte("*")) {
		c.tap.commands.Add(1 + int64(bytes.Count(data, []byte("\r\n*"))))
	}
	if c.tap.unhindered {
		return c.Conn.Write(data)
	}
	time.Sleep(time.Duration(c.tap.site.lag.Load()))
	for chunk := range slices.Chunk(data, 64<<10) {
		if rate := c.tap.site.bandwidth.Load(); rate > 0 {
			time.Sleep(time.Duration(len(chunk)) * time.Second / time.Duration(rate))
		}
		n, err := c.Conn.Write(chunk)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *tapped) Close() error {
	c.tap.mu.Lock()
	delete(c.tap.open, c)
	c.tap.mu.Unlock()
	return c.Conn.Close()
}

// A tokenService hands out short-lived passwords, as a cloud's identity service does.
type tokenService struct {
	rig.Credentials
	hung    sync.RWMutex // locked while the service hangs
	down    atomic.Bool
	overdue atomic.Bool // its tokens are due for renewal when they arrive
}

const (
	tokenLife    = 2 * time.Second
	tokenLatency = 50 * time.Millisecond
)

func (t *tap) token() (rueidis.AuthCredentials, error) {
	service := t.site.tokens
	t.tokenRequests.Add(1)
	time.Sleep(tokenLatency)
	service.hung.RLock()
	defer service.hung.RUnlock()
	if service.down.Load() {
		return rueidis.AuthCredentials{}, errors.New("the token service answers 503")
	}
	life := tokenLife
	if service.overdue.Load() {
		life = -time.Second
	}
	return rueidis.AuthCredentials{Username: nodeUser, Password: service.Get(), RefreshAfter: time.Now().Add(life)}, nil
}

// rueidisOption has the defaults of rueidis, except for buffers that are small enough for dozens of clients.
func (t *tap) rueidisOption() rueidis.ClientOption {
	s := t.site
	option := rueidis.ClientOption{
		InitAddress: s.addresses(), Username: s.User, Password: s.Password, TLSConfig: s.trust, DialCtxFn: t.dial,
		ReadBufferEachConn: 16 << 10, WriteBufferEachConn: 16 << 10, RingScaleEachConn: 8,
	}
	option.Dialer.Timeout = t.dialTimeout
	if t.oneConnection {
		option.PipelineMultiplex = -1
	}
	if s.topology == watched {
		option.Sentinel.MasterSet = redistest.SentinelMaster
	}
	if t.polls {
		option.Sentinel.Username, option.Sentinel.Password = pollingUser, pollingUser
	}
	switch {
	case t.unhindered:
		option.Username, option.Password = redistest.AdminUser, redistest.AdminPassword
	case s.tokens != nil:
		option.Username, option.Password = "", ""
		option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) { return t.token() }
	}
	return option
}

// goRedis returns a client with the default retries and timeouts of go-redis.
func (t *tap) goRedis() redis.UniversalClient {
	s := t.site
	o := &redis.UniversalOptions{
		Addrs: s.addresses(), Username: s.User, Password: s.Password, ContextTimeoutEnabled: true, DialTimeout: t.dialTimeout, ConnMaxLifetime: t.lifetime,
		PoolSize: t.poolSize, ReadTimeout: t.readTimeout,
		Dialer: func(ctx context.Context, _, address string) (net.Conn, error) {
			return t.dial(ctx, address, &net.Dialer{Timeout: cmp.Or(t.dialTimeout, rueidis.DefaultDialTimeout)}, s.trust)
		},
	}
	if s.tokens != nil {
		o.Username, o.Password = "", ""
		o.CredentialsProviderContext = func(context.Context) (string, string, error) {
			token, err := t.token()
			return token.Username, token.Password, err
		}
	}
	switch s.topology {
	case clustered:
		return redis.NewClusterClient(o.Cluster())
	case watched:
		o.MasterName = redistest.SentinelMaster
		return redis.NewFailoverClient(o.Failover())
	case ringed:
		return redis.NewRing(&redis.RingOptions{Addrs: s.shards(), Username: o.Username, Password: o.Password, Dialer: o.Dialer, ContextTimeoutEnabled: true})
	}
	return redis.NewClient(o.Simple())
}
