package tracking

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// A dedicatedConn is one RESP3 connection to one server. It has no retry,
// no background PING and no automatic reconnect.
type dedicatedConn struct {
	readsKeys bool // it also carries the reads of a keyHandler

	client    rueidis.Client
	dedicated rueidis.DedicatedClient
	socket    *socket    // nil if the dial failed
	failure   *LinkError // why the connection could not be set up
	secrets   secret.Keeper

	// renew is due at renewAt, which is zero if the credentials do not expire. It returns empty credentials if there are no new ones.
	renew   func() rueidis.AuthCredentials
	renewAt time.Time
}

// errNoPipeline makes rueidis skip the shared pipeline connections that NewClient opens.
var errNoPipeline = errors.New("tracking: no connection for pipelining is wanted")

// connect dials redis.InitAddress[0] and lets rueidis send HELLO with the credentials. If HELLO fails, the next command fails.
//
// The end of ctx closes the socket until detach is called, so ctx bounds connect and all commands until then. detach reports false
// if ctx has closed the socket. onError is called at least once when the socket fails or is closed. It runs on the goroutine that
// detects this, before rueidis does.
func (c *dedicatedConn) connect(ctx context.Context, redis rueidis.ClientOption, onError func(error)) (detach func() bool) {
	redis = usercode.Redis(redis)
	c.secrets.Watch(&redis)
	address := redis.InitAddress[0]
	option := rueidis.ClientOption{
		InitAddress:        []string{address},
		Username:           redis.Username,
		Password:           redis.Password,
		ClientName:         redis.ClientName,
		ClientNoEvict:      redis.ClientNoEvict,
		ClientSetInfo:      rueidis.DisableClientSetInfo, // needs its own ACL permission
		ReadBufferEachConn: redis.ReadBufferEachConn,

		ForceSingleClient:   true,
		PipelineMultiplex:   -1,
		BlockingPoolSize:    1,
		RingScaleEachConn:   3, // at most three commands are queued: a round trip, and two that rueidis sends when closing
		WriteBufferEachConn: 4096,
		DisableCache:        true,
		DisableRetry:        true, // a retry would put a second command in flight
	}
	if c.readsKeys {
		option.SelectDB, option.ClientNoTouch = redis.SelectDB, redis.ClientNoTouch
		option.RingScaleEachConn, option.WriteBufferEachConn = readRingScale, 32<<10
	}
	option.Dialer.Timeout = redis.Dialer.Timeout
	option.Dialer.KeepAlive = -1 // disables rueidis's background PING, which would also be a second command in flight

	if redis.AuthCredentialsFn != nil {
		option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			credentials, err := redis.AuthCredentialsFn(about)
			if err != nil {
				c.failure = &LinkError{Address: address, Step: "AuthCredentialsFn", Kind: ErrCredentials, Cause: err}
			}
			c.renewAt = credentials.RefreshAfter
			c.renew = func() rueidis.AuthCredentials {
				renewed, _ := redis.AuthCredentialsFn(about) // conn.ShareCredentials handles failed renewals
				return renewed
			}
			// rueidis never refreshes a dedicated connection, and treats one that is already due as expired.
			credentials.RefreshAfter = time.Time{}
			return credentials, err
		}
	}
	detach = func() bool { return true }
	var dedicating atomic.Bool // earlier dials are for pipelining
	option.DialCtxFn = func(_ context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if !dedicating.Load() {
			return nil, errNoPipeline
		}
		raw, err := conn.Dial(ctx, redis)
		if errors.Is(err, conn.ErrSlowCredentials) {
			c.failure = &LinkError{Address: address, Step: "AuthCredentialsFn", Kind: ErrLinkDown, Cause: err}
			return nil, err
		}
		if err != nil {
			c.failure = &LinkError{
				Address: address, Step: "connect", Kind: ErrLinkDown, Cause: causeOf(ctx, err),
				Advice: conn.Remedy(err),
			}
			return nil, err
		}
		c.socket = &socket{Conn: raw, onError: onError}
		detach = context.AfterFunc(ctx, func() { _ = c.socket.Close() })
		return c.socket, nil
	}

	client, err := rueidis.NewClient(option)
	if client == nil {
		c.failure = &LinkError{Address: address, Step: "connect", Kind: ErrLinkDown, Cause: err}
		return detach
	}
	c.client = client
	dedicating.Store(true)
	c.dedicated, _ = client.Dedicate()
	return detach
}

// hello returns the reply to HELLO 3. It reuses the reply that rueidis has received. It sends the command again if that
// reply was not a complete map, or if the handshake has failed: rueidis reports the reason only to the next command.
func (c *dedicatedConn) hello(ctx context.Context) (any, error) {
	if first := c.socket.first.Load(); first != nil && !c.socket.closed.Load() {
		if fields, ok := decodeMap(*first); ok {
			return fields, nil
		}
	}
	return c.do(ctx, "HELLO", "3")
}

// do sends one command and returns its reply.
func (c *dedicatedConn) do(ctx context.Context, command ...string) (any, error) {
	result := c.dedicated.Do(ctx, c.dedicated.B().Arbitrary(command...).Build())
	message, err := result.ToMessage()
	if err != nil {
		return nil, err
	}
	return message.ToAny()
}

// doThen is do with a second command in the same round trip. It returns the first command's reply, unless either fails.
func (c *dedicatedConn) doThen(ctx context.Context, command []string, then string) (any, error) {
	first, second := c.doBoth(ctx, command, []string{then})
	if second.err != nil {
		return nil, second.err
	}
	return first.value, first.err
}

// doBoth sends two commands in one round trip.
func (c *dedicatedConn) doBoth(ctx context.Context, first, second []string) (a, b response) {
	builder := c.dedicated.B()
	results := c.dedicated.DoMulti(ctx, builder.Arbitrary(first...).Build(), builder.Arbitrary(second...).Build())
	a.value, a.err = results[0].ToAny()
	b.value, b.err = results[1].ToAny()
	return a, b
}

// A response is the reply to a command, or an error.
type response struct {
	value any
	err   error
}

// doMulti sends several requests in one round trip. Use it only before detach: the end of ctx closes the socket, which ends the wait.
//
// With ctx itself, rueidis would discard the replies that have arrived, and hide which one is missing. It therefore gets openGrace
// to detect the closed socket.
func (c *dedicatedConn) doMulti(ctx context.Context, requests []request) []response {
	commands := make(rueidis.Commands, len(requests))
	for i, req := range requests {
		commands[i] = c.dedicated.B().Arbitrary(req.command...).Build()
	}
	responses := make([]response, len(requests))
	grace, stopWaiting := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWaiting()
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(openGrace):
			stopWaiting()
		case <-grace.Done():
		}
	})
	defer stop()
	for i, result := range c.dedicated.DoMulti(grace, commands...) {
		message, err := result.ToMessage()
		if err == nil {
			responses[i].value, err = message.ToAny()
		}
		responses[i].err = err
	}
	return responses
}

// receive starts the goroutine that reads the connection and passes pushes to onPush. Until then, rueidis reads only while a command
// waits for its reply, and drops pushes. onPush(nil) means a null push or the end of the connection.
func (c *dedicatedConn) receive(onPush func(keys []rueidis.RedisMessage)) {
	c.dedicated.SetOnInvalidations(onPush)
}

// discard closes the connection and waits for rueidis to release it. The socket closes first, or rueidis would wait for a last reply.
func (c *dedicatedConn) discard() {
	if c.socket != nil {
		_ = c.socket.Close()
	}
	if c.dedicated != nil {
		c.dedicated.Close()
	}
	if c.client != nil {
		c.client.Close()
	}
}

// A socket reports a broken connection immediately, on the goroutine that detects it. rueidis reports it only after its cleanup.
type socket struct {
	net.Conn
	onError  func(error)
	closed   atomic.Bool
	received atomic.Int64           // bytes
	first    atomic.Pointer[string] // the bytes of the first Read: the start of the reply to HELLO
}

var errUnreadable = errors.New("the connection was closed: the server sent something that is not RESP3")

func (s *socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if before := s.received.Add(int64(n)) - int64(n); before == 0 {
		s.first.Store(new(string(b[:n])))
	}
	if err != nil {
		s.onError(err)
	}
	return n, err
}

// Write fails after Close. rueidis's writer exits only at its first failed write after Close, and would otherwise wait forever.
func (s *socket) Write(b []byte) (int, error) {
	if s.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := s.Conn.Write(b)
	if err != nil {
		s.onError(err)
	}
	return n, err
}

// Close bypasses TLS, because close_notify would wait for a peer that may be gone. Only the first call waits for the socket to close.
func (s *socket) Close() error {
	if !s.closed.CompareAndSwap(false, true) {
		return nil
	}
	// This package reports its own reason before it closes. rueidis closes without one, after a message that it cannot parse.
	s.onError(errUnreadable)
	if secure, ok := s.Conn.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn().Close()
	}
	return s.Conn.Close()
}
