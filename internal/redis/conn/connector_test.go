package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

type dialFunc = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error)

// virtual runs a test in virtual time, with a route to an in-memory server. The test fails if it leaves a goroutine.
func virtual(t *testing.T, body func(*testing.T, *memory.Route)) {
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has goroutines that sleep after Close
		server := memory.New()
		t.Cleanup(server.Close)
		body(t, server.NewRoute())
	})
}

// slowDial returns a dial function that ignores its context.
func slowDial(route *memory.Route, takes time.Duration, dials *atomic.Int32) dialFunc {
	return func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		dials.Add(1)
		time.Sleep(takes)
		return route.Dial()
	}
}

// within calls do with a timeout, and fails the test if do returns later.
func within(t *testing.T, timeout time.Duration, do func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	began := time.Now()
	err := do(ctx)
	if took := time.Since(began); took > timeout {
		t.Errorf("a call with a timeout of %v took %v", timeout, took)
	}
	return err
}

func getExclusive(ctx context.Context, c rueidis.Client) error {
	return c.Do(ctx, c.B().Arbitrary("GET").Args("k").Blocking()).NonRedisError()
}

func setShared(ctx context.Context, c rueidis.Client) error { return set(ctx, c, "k") }

// calls are the ways in which a command gets its connection.
var calls = map[string]struct {
	do     func(context.Context, rueidis.Client) error
	change func(*rueidis.ClientOption)
}{
	"shared": {do: setShared},
	"prompt": {do: func(ctx context.Context, c rueidis.Client) error {
		return setShared(context.WithValue(ctx, PromptCancelKey{}, true), c)
	}},
	"exclusive": {do: getExclusive},
	"long pipeline": {change: func(o *rueidis.ClientOption) { o.BlockingPipeline = 2 }, do: func(ctx context.Context, c rueidis.Client) error {
		return c.DoMulti(ctx, c.B().Get().Key("k").Build(), c.B().Get().Key("k").Build())[1].NonRedisError()
	}},
	"no pipelining": {do: setShared, change: func(o *rueidis.ClientOption) { o.DisableAutoPipelining = true }},
}

// forEachCall runs a test for each of calls. open makes a client with one shared connection.
func forEachCall(t *testing.T, body func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call func(context.Context, rueidis.Client) error)) {
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, route *memory.Route) {
				body(t, route, func(dial dialFunc) *Pinned {
					return newGuard(t, "memory", func(o *Options) {
						o.Redis.DialCtxFn, o.Redis.PipelineMultiplex, o.Redis.Dialer.Timeout = dial, -1, 10*time.Second
						if call.change != nil {
							call.change(&o.Redis)
						}
						o.Redis = Bound(o.Redis)
					})
				}, call.do)
			})
		})
	}
}

// The dial and each round trip of the handshake outlast a caller. The connection is made once, and serves a later caller.
func TestSlowConnectionServesLaterCallers(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call func(context.Context, rueidis.Client) error) {
		var dials, sets atomic.Int32
		route.Observe(func(command []string) {
			switch command[0] {
			case "HELLO":
				time.Sleep(time.Second)
			case "SET":
				sets.Add(1)
			}
		})
		g := open(slowDial(route, time.Second, &dials))
		for range 9 {
			if err := within(t, 300*time.Millisecond, func(ctx context.Context) error { return call(ctx, g.Client()) }); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("during the handshake: %v", err)
			}
		}
		time.Sleep(5 * time.Second)
		if n := sets.Load(); n > 0 {
			t.Errorf("%d writes were sent after their callers had left", n)
		}
		testutil.Check(t, within(t, 300*time.Millisecond, func(ctx context.Context) error { return call(ctx, g.Client()) }))
		if n := dials.Load(); n != 1 {
			t.Errorf("%d dials, want 1", n)
		}
	})
}

func TestHangingDialEndsWithDialerTimeout(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call func(context.Context, rueidis.Client) error) {
		var dials atomic.Int32
		hanging := slowDial(route, 30*time.Second, new(atomic.Int32))
		g := open(func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			if dials.Add(1) == 1 {
				return hanging(ctx, address, dialer, config)
			}
			return route.Dial()
		})
		err := within(t, 11*time.Second, func(ctx context.Context) error { return call(ctx, g.Client()) })
		if !NotSent(err) || !strings.Contains(err.Error(), "Dialer.Timeout") || g.DialFailure() == nil {
			t.Errorf("the call returned %v, and the dial failure is %v", err, g.DialFailure())
		}
		testutil.Check(t, call(t.Context(), g.Client()))
		time.Sleep(30 * time.Second)
		if n := route.Open(); n != 1 {
			t.Errorf("%d connections are open, want 1: the late one must be closed", n)
		}
	})
}

func TestPanicInADialFailsTheCall(t *testing.T) {
	forEachCall(t, func(t *testing.T, _ *memory.Route, open func(dialFunc) *Pinned, call func(context.Context, rueidis.Client) error) {
		g := open(func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { panic("no certificate") })
		if err := call(t.Context(), g.Client()); !NotSent(err) || !strings.Contains(err.Error(), "no certificate") {
			t.Error(err)
		}
	})
}

// The dial takes a second, and so does each of the two HELLO commands.
func TestCloseDuringEachPhaseOfADial(t *testing.T) {
	for _, after := range []time.Duration{500 * time.Millisecond, 1500 * time.Millisecond, 2500 * time.Millisecond} {
		t.Run(after.String(), func(t *testing.T) {
			forEachCall(t, func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call func(context.Context, rueidis.Client) error) {
				route.Observe(func(command []string) {
					if command[0] == "HELLO" {
						time.Sleep(time.Second)
					}
				})
				g := open(slowDial(route, time.Second, new(atomic.Int32)))
				time.AfterFunc(after, g.Close)
				if err := within(t, after+time.Millisecond, func(ctx context.Context) error { return call(ctx, g.Client()) }); !errors.Is(err, rueidis.ErrClosing) {
					t.Error(err)
				}
				time.Sleep(5 * time.Second)
				if n := route.Open(); n != 0 {
					t.Errorf("%d connections are left", n)
				}
			})
		})
	}
}

// A client of a cluster or of sentinels also dials on its own goroutines. The test does so through the wrapped client.
func TestCloseEndsAHandshakeOfRueidisItself(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		option := route.Option()
		option.ForceSingleClient, option.DisableCache, option.PipelineMultiplex = false, true, -1
		client, err := NewClient(option)
		testutil.Check(t, err)
		route.Cut(memory.Data)
		dedicated, release := client.Dedicate()
		route.SetLatency(100 * time.Millisecond)
		time.AfterFunc(50*time.Millisecond, client.Close)
		wrapped := client.(*Connector).Client
		_ = wrapped.Do(context.Background(), wrapped.B().Get().Key("k").Build()) // it reconnects
		time.Sleep(5 * time.Second)
		if err := dedicated.Do(t.Context(), dedicated.B().Ping().Build()).Error(); err != nil {
			t.Errorf("a dedicated connection fails before its release: %v", err)
		}
		release()
		time.Sleep(5 * time.Second)
		if n := route.Open(); n != 0 {
			t.Errorf("%d connections are left", n)
		}
	})
}

// rueidis panics if Redis answers its UNSUBSCRIBE with BUSY. Plain rueidis sends none after a blocking command.
func TestExclusiveConnectionsNeverUnsubscribe(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		route.Observe(func(command []string) {
			if command[0] == "UNSUBSCRIBE" {
				t.Error("UNSUBSCRIBE was sent")
			}
		})
		client := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn = slowDial(route, 0, new(atomic.Int32)) }).Client()
		testutil.Check(t, getExclusive(t.Context(), client)) // a context without a deadline starts rueidis's pipelining
	})
}

func TestConnectionThatFallsSilentAfterItsHandshakeIsReplaced(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		var pings atomic.Int32
		route.Observe(func(command []string) {
			if command[0] == "PING" && pings.Add(1) == 1 {
				time.Sleep(50 * time.Second)
			}
		})
		client := newGuard(t, "memory", func(o *Options) {
			o.Redis.DialCtxFn, o.Redis.Dialer.Timeout = slowDial(route, 0, new(atomic.Int32)), time.Second
		}).Client()
		get := func(ctx context.Context) error { return getExclusive(ctx, client) }
		_ = within(t, 4*time.Second, get)
		testutil.Check(t, within(t, time.Second, get))
	})
}

func TestCloseWaitsOnceForASilentServer(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(10 * time.Millisecond)
		g := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn = slowDial(route, 0, new(atomic.Int32)) })
		burst(t.Context(), t, g.Client(), 4)
		route.Freeze(memory.Data)
		_ = within(t, CloseGrace, func(context.Context) error { g.CloseWithin(context.Background()); return nil })
	})
}

// burst makes n concurrent reads that ask for exclusive connections.
func burst(ctx context.Context, t *testing.T, client rueidis.Client, n int) {
	var reading sync.WaitGroup
	for range n {
		reading.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err := getExclusive(ctx, client); err != nil {
				t.Error(err)
			}
		})
	}
	reading.Wait()
}

func TestIdleConnectionsClose(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(10 * time.Millisecond)
		var dials atomic.Int32
		client := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn = slowDial(route, 0, &dials) }).Client()
		burst(t.Context(), t, client, 50)
		for range 60 {
			burst(t.Context(), t, client, 10)
			time.Sleep(time.Second)
		}
		if open, dialed := route.Open(), dials.Load(); open != 10 || dialed != 50 {
			t.Errorf("steady traffic on 10 connections keeps %d open, after %d dials; want 10 and 50", open, dialed)
		}
		time.Sleep(time.Minute)
		if n := route.Open(); n != idleConnections {
			t.Errorf("%d connections after an idle minute, want %d", n, idleConnections)
		}
	})
}

// The first reads take 600 ms with their handshakes. The reads beyond the limit cannot wait for that, and share a connection.
func TestExclusiveConnectionsAreLimited(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(100 * time.Millisecond)
		var dials atomic.Int32
		g := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn, o.Redis.PipelineMultiplex = slowDial(route, 0, &dials), -1 })
		var saturated atomic.Bool
		time.AfterFunc(time.Millisecond, func() { saturated.Store(g.Saturated()) })
		burst(context.WithValue(t.Context(), LimitedKey{}, true), t, g.Client(), 3*maxExclusive)
		if n := dials.Load(); n != maxExclusive+1 || !saturated.Load() || g.Saturated() {
			t.Errorf("%d connections, want %d; saturated during the burst: %v, after it: %v", n, maxExclusive+1, saturated.Load(), g.Saturated())
		}
	})
}
