package outage_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/startup"
)

// A sniffedConn is a connection whose first byte has been peeked at.
type sniffedConn struct {
	net.Conn
	buffered *bufio.Reader
}

func (c sniffedConn) Read(b []byte) (int, error) { return c.buffered.Read(b) }

// listenForBoth starts a server that accepts TLS and plaintext on one port, and has a handler for each.
func listenForBoth(t *testing.T, secure, plain func(net.Conn)) (address string) {
	web := httptest.NewTLSServer(nil) // only for its certificate
	web.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	Check(t, err)
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	serve := func(c sniffedConn) {
		defer c.Close()
		const tlsHandshake = 0x16
		if first, err := c.buffered.Peek(1); err == nil && first[0] == tlsHandshake {
			secure(tls.Server(c, &tls.Config{Certificates: web.TLS.Certificates}))
		} else {
			plain(c)
		}
	}
	running.Go(func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			running.Go(func() { serve(sniffedConn{c, bufio.NewReader(c)}) })
		}
	})
	return listener.Addr().String()
}

func staySilent(c net.Conn) { _, _ = io.Copy(io.Discard, c) }

func hangUp(net.Conn) {}

// passOnTo returns a handler that joins its connection to a server.
func passOnTo(t *testing.T, server *redistest.Server) func(net.Conn) {
	return func(client net.Conn) {
		redis, err := net.Dial("tcp", server.Addr())
		if err != nil {
			t.Error(err)
			return
		}
		defer redis.Close()
		go func() { _, _ = io.Copy(client, redis) }()
		_, _ = io.Copy(redis, client)
	}
}

// hastyStart returns options with StartWithoutRedis that wait only briefly for a silent server.
func hastyStart(addresses ...string) nearcache.Options {
	options := OptionsAt("")
	options.Redis.InitAddress, options.Redis.Dialer.Timeout = addresses, 100*time.Millisecond
	options.StartWithoutRedis = true
	return options
}

// errorOfOpen opens a client, and closes it again.
func errorOfOpen(t *testing.T, options nearcache.Options) error {
	client, err := nearcache.Open(t.Context(), options)
	if err == nil {
		Check(t, client.Close(t.Context()))
	}
	return err
}

// wantTLSMismatch expects that Open fails despite StartWithoutRedis. The probe for TLS has only a second, after which
// Open assumes an outage. So a busy machine may need several tries.
func wantTLSMismatch(t *testing.T, options nearcache.Options, words ...string) {
	t.Helper()
	var err error
	Eventually(t, "Open fails", func() bool {
		err = errorOfOpen(t, options)
		return err != nil
	})
	Mentions(t, err, words...)
}

// ElastiCache leaves a client without TLS unanswered.
func TestOpenNamesMissingTLSIfTheServerStaysSilent(t *testing.T) {
	t.Parallel()
	frozen := listenForBoth(t, staySilent, staySilent)
	onlyTLS := listenForBoth(t, passOnTo(t, redistest.Start(t, redistest.Config{Password: "right"})), staySilent)
	for name, addresses := range map[string][]string{"alone": {onlyTLS}, "after a frozen server": {frozen, onlyTLS}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantTLSMismatch(t, hastyStart(addresses...), "Redis.TLSConfig is nil", onlyTLS+" speaks only TLS")
		})
	}
}

// A proxy that accepts both protocols completes the TLS handshake while its Redis is frozen. That is an outage.
func TestStartWithoutRedisBehindAProxyThatAlsoSpeaksTLS(t *testing.T) {
	t.Parallel()
	Open(t, hastyStart(listenForBoth(t, staySilent, staySilent)))
}

func TestOpenDoesNotProbeAServerThatHasReplied(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "right"})
	var probed atomic.Bool
	address := listenForBoth(t, func(net.Conn) { probed.Store(true) }, passOnTo(t, server))
	for password, want := range map[string]string{"wrong": "WRONGPASS", "right": "SelectDB"} {
		options := OptionsAt(address)
		options.Redis.Password, options.Redis.SelectDB = password, 99
		_, err := nearcache.Open(Bounded(t), options)
		Mentions(t, err, want)
	}
	if probed.Load() {
		t.Error("Open has tried TLS")
	}
}

// Neither a long RemoteTimeout nor a long Dialer.Timeout prolongs the probe.
func TestProbeOfAFrozenServerEndsByItself(t *testing.T) {
	t.Parallel()
	options, ctx := OptionsAt(listenForBoth(t, staySilent, staySilent)), Bounded(t)
	options.Redis.Dialer.Timeout = Endless
	silence := errors.New("no reply")
	if err := startup.Diagnose(ctx, &startup.Options{Redis: options.Redis}, silence); !errors.Is(err, silence) || ctx.Err() != nil {
		t.Errorf("the diagnosis is %v, and its context has ended with %v", err, ctx.Err())
	}
}

func TestOpenNamesAProxyThatClosesAtHello(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	twemproxy := StartProxy(t, server)
	twemproxy.SetIntercept(func(args []string) ([]string, bool) { return args, args[0] != "HELLO" })
	reset := listenForBoth(t, hangUp, func(c net.Conn) { _ = c.(sniffedConn).Conn.(*net.TCPConn).SetLinger(0) })
	for _, address := range []string{twemproxy.Addr(), reset} {
		for _, mode := range []func(*nearcache.Options){
			func(*nearcache.Options) {},
			TrackKeys,
			func(o *nearcache.Options) { Degrading(o, time.Second) },
			func(o *nearcache.Options) { o.Redis.InitAddress = append(o.Redis.InitAddress, Nowhere(t)) },
		} {
			options := OptionsAt(address)
			mode(&options)
			_, err := nearcache.Open(Bounded(t), options)
			Mentions(t, err, "the connection at HELLO", "proxy without RESP3")
		}
		// With RequireBus, the transport connects first.
		client := OptionsAt(address).Redis
		client.Dialer.Timeout = Patience // by default, the constructor does not wait for a slow attempt
		_, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: client}})
		Mentions(t, err, "the connection at HELLO", "proxy without RESP3")
	}
}
