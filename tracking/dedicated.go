package tracking

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// A dedicatedConn is one RESP3 connection to one server. It has no retry,
// no background PING and no automatic reconnect.
type dedicatedConn struct {
	readsKeys bool // per-key tracking: the connection also carries the reads of a keyHandler

	client    rueidis.Client
	dedicated rueidis.DedicatedClient
	socket    *socket    // nil if the dial failed
	failure   *LinkError // why the connection could not be set up
	secrets   secret.Keeper

	// renew fetches new credentials, and returns empty ones if there are none. It should be called at renewAt, which is
	// zero if the credentials do not expire.
	renew   func() rueidis.AuthCredentials
	renewAt time.Time
}

// errNoPipeline makes rueidis skip the shared pipeline connections that NewClient opens.
var errNoPipeline = errors.New("tracking: no connection for pipelining is wanted")

// connect dials redis.InitAddress[0] and lets rueidis send HELLO with the credentials. If HELLO fails, the next command
// fails.
//
// Until the caller calls detach, the end of ctx closes the socket, so ctx limits the dial and the handshake. detach
// reports false if ctx has already closed the socket. onError is called at least once when the socket fails or is
// closed. onError runs on the goroutine that detects the failure, before rueidis sees the error.
func (c *dedicatedConn) connect(
	ctx context.Context, redis rueidis.ClientOption, onError func(error),
) (detach func() bool) {
	redis = usercode.Redis(redis)
	c.secrets.Watch(&redis)
	address := redis.InitAddress[0]
	option := rueidis.ClientOption{
		InitAddress:        []string{address},
		Username:           redis.Username,
		Password:           redis.Password,
		ClientName:         redis.ClientName,
		ClientNoEvict:      redis.ClientNoEvict,
		ClientSetInfo:      rueidis.DisableClientSetInfo, // CLIENT SETINFO needs its own ACL permission
		ReadBufferEachConn: redis.ReadBufferEachConn,

		ForceSingleClient:   true,
		PipelineMultiplex:   -1,
		BlockingPoolSize:    1,
		RingScaleEachConn:   3, // at most three commands are queued: a heartbeat, and two that rueidis sends on Close
		WriteBufferEachConn: 4096,
		DisableCache:        true,
		DisableRetry:        true, // a retry would make two heartbeats overlap
	}
	if c.readsKeys {
		option.SelectDB, option.ClientNoTouch = redis.SelectDB, redis.ClientNoTouch
		option.RingScaleEachConn, option.WriteBufferEachConn = readRingScale, 32<<10
	}
	// ctx limits the HELLO of rueidis too, and may outlast Dialer.Timeout.
	option.Dialer.Timeout = redis.Dialer.Timeout + time.Minute

	option.Dialer.KeepAlive = -1 // disables rueidis's background PING, which could overlap a heartbeat

	if redis.AuthCredentialsFn != nil {
		option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			credentials, err := redis.AuthCredentialsFn(about)
			if err != nil {
				c.failure = &LinkError{Address: address, Step: "AuthCredentialsFn", Kind: ErrLinkDown, Cause: err}
			}
			c.renewAt = credentials.RefreshAfter
			c.renew = func() rueidis.AuthCredentials {
				renewed, _ := redis.AuthCredentialsFn(about) // dial.ShareCredentials logs and retries a failure
				return renewed
			}
			// Hide the expiry from rueidis, which ignores the reply to its own AUTH. Type renewal does the renewing.
			credentials.RefreshAfter = time.Time{}
			return credentials, err
		}
	}
	detach = func() bool { return true }
	var dedicating atomic.Bool // false while NewClient dials its shared connections, which are refused
	option.DialCtxFn = func(_ context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if !dedicating.Load() {
			return nil, errNoPipeline
		}
		dialing, cancel := withTimeout(ctx, redis.Dialer.Timeout, dialerTimeout) // a dial function may need a deadline
		defer cancel()
		raw, err := dial.Connect(dialing, redis)
		if errors.Is(err, dial.ErrSlowCredentials) {
			c.failure = &LinkError{Address: address, Step: "AuthCredentialsFn", Kind: ErrLinkDown, Cause: err}
			return nil, err
		}
		if err != nil {
			c.failure = &LinkError{
				Address: address, Step: "connect", Kind: ErrLinkDown, Cause: causeOf(dialing, err),
				Advice: dial.Remedy(err),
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

// doMulti sends several requests in one round trip. Use it only before connect's detach is called, because doMulti
// relies on the end of ctx closing the socket.
//
// rueidis does not get ctx itself. When ctx ended, rueidis would discard the replies that have arrived, and the error
// could not name the unanswered command. Its context ends openGrace later, so it first sees the closed socket.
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

// receive starts the goroutine that reads the connection and passes pushes to onPush. Until then, rueidis reads only
// while a command waits for its reply, and drops pushes. onPush(nil) means a null push or the end of the connection.
func (c *dedicatedConn) receive(onPush func(keys []rueidis.RedisMessage)) {
	c.dedicated.SetOnInvalidations(onPush)
}

// discard closes the connection and waits for rueidis to release it. The socket is closed first, because rueidis would
// otherwise wait for a last reply from a server that may be dead.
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

// A socket is a net.Conn that calls onError as soon as a read or write fails, on the same goroutine. rueidis reports a
// broken connection only after its own cleanup, and the cache would go on serving until then.
type socket struct {
	net.Conn
	onError  func(error)
	closed   atomic.Bool
	received atomic.Int64           // the number of bytes read so far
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

// Write always fails after Close, even if the underlying connection would accept the bytes. rueidis's writer goroutine
// exits only at a failed write, and would otherwise leak.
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

// Close bypasses TLS, because close_notify would wait for a peer that may be gone. Only the first call waits for the
// socket to close.
func (s *socket) Close() error {
	if !s.closed.CompareAndSwap(false, true) {
		return nil
	}
	// onError keeps only the first reason, and this package reports its reason before it calls Close. So errUnreadable
	// counts only if rueidis closes the socket, which it does after a message that it cannot parse.
	s.onError(errUnreadable)
	if secure, ok := s.Conn.(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn().Close()
	}
	return s.Conn.Close()
}
