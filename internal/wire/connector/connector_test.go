package connector

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// openLazy returns a connector that identifies the server of each connection, which takes one more HELLO.
func openLazy(t *testing.T, open routetest.DialFunc, change func(*rueidis.ClientOption)) *Connector {
	t.Helper()
	option := rueidis.ClientOption{
		InitAddress: []string{"memory"}, DialCtxFn: open, ForceSingleClient: true, DisableCache: true, DisableRetry: true,
	}
	if change != nil {
		change(&option)
	}
	option = dial.Bound(option)
	c, err := NewLazy(option, func(ctx context.Context, _ rueidis.ClientOption) (*dial.Conn, error) {
		dialed, err := dial.ConnectAndIdentify(ctx, &option)
		if dialed != nil && err != nil {
			dialed.Abort()
		}
		return dialed, err
	})
	testutil.Check(t, err)
	t.Cleanup(c.Close)
	return c
}

func oneSharedConnection(o *rueidis.ClientOption) { o.PipelineMultiplex = -1 }

// calls are the ways in which a command gets its connection.
var calls = map[string]struct {
	do     routetest.Call
	change func(*rueidis.ClientOption)
}{
	"shared": {do: routetest.SetShared},
	"prompt": {do: func(ctx context.Context, c rueidis.Client) error {
		return routetest.SetShared(context.WithValue(ctx, PromptCancelKey{}, true), c)
	}},
	"exclusive": {do: routetest.GetExclusive},
	"long pipeline": {change: func(o *rueidis.ClientOption) { o.BlockingPipeline = 2 }, do: func(ctx context.Context, c rueidis.Client) error {
		return c.DoMulti(ctx, c.B().Get().Key("k").Build(), c.B().Get().Key("k").Build())[1].NonRedisError()
	}},
	"no pipelining": {do: routetest.SetShared, change: func(o *rueidis.ClientOption) { o.DisableAutoPipelining = true }},
}

// forEachCall runs a test for each of calls. open makes a client with one shared connection.
func forEachCall(t *testing.T, body func(t *testing.T, route *memory.Route, open func(routetest.DialFunc) *Connector, call routetest.Call)) {
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				body(t, route, func(open routetest.DialFunc) *Connector {
					return openLazy(t, open, func(o *rueidis.ClientOption) {
						o.PipelineMultiplex, o.Dialer.Timeout = -1, 10*time.Second
						if call.change != nil {
							call.change(o)
						}
					})
				}, call.do)
			})
		})
	}
}

// The dial and each round trip of the handshake outlast a caller. The connection is made once, and serves a later caller.
func TestSlowConnectionServesLaterCallers(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(routetest.DialFunc) *Connector, call routetest.Call) {
		var dials, sets atomic.Int32
		route.Observe(func(command []string) {
			switch command[0] {
			case "HELLO":
				time.Sleep(time.Second)
			case "SET":
				sets.Add(1)
			}
		})
		client := open(routetest.SlowDial(route, time.Second, &dials))
		for range 9 {
			if err := routetest.Within(t, 300*time.Millisecond, func(ctx context.Context) error { return call(ctx, client) }); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("during the handshake: %v", err)
			}
		}
		time.Sleep(5 * time.Second)
		if n := sets.Load(); n > 0 {
			t.Errorf("%d writes were sent after their callers had left", n)
		}
		testutil.Check(t, routetest.Within(t, 300*time.Millisecond, func(ctx context.Context) error { return call(ctx, client) }))
		if n := dials.Load(); n != 1 {
			t.Errorf("%d dials, want 1", n)
		}
	})
}

func TestHangingDialEndsWithDialerTimeout(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(routetest.DialFunc) *Connector, call routetest.Call) {
		var dials atomic.Int32
		hanging := routetest.SlowDial(route, 30*time.Second, new(atomic.Int32))
		client := open(func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			if dials.Add(1) == 1 {
				return hanging(ctx, address, dialer, config)
			}
			return route.Dial()
		})
		err := routetest.Within(t, 11*time.Second, func(ctx context.Context) error { return call(ctx, client) })
		if err == nil || !strings.Contains(err.Error(), "Dialer.Timeout") {
			t.Errorf("the call returned %v", err)
		}
		testutil.Check(t, call(t.Context(), client))
		time.Sleep(30 * time.Second)
		if n := route.Open(); n != 1 {
			t.Errorf("%d connections are open, want 1: the late one must be closed", n)
		}
	})
}

// The dial takes a second, and so does each of the two HELLO commands.
func TestCloseDuringEachPhaseOfADial(t *testing.T) {
	for _, after := range []time.Duration{500 * time.Millisecond, 1500 * time.Millisecond, 2500 * time.Millisecond} {
		t.Run(after.String(), func(t *testing.T) {
			forEachCall(t, func(t *testing.T, route *memory.Route, open func(routetest.DialFunc) *Connector, call routetest.Call) {
				route.Observe(func(command []string) {
					if command[0] == "HELLO" {
						time.Sleep(time.Second)
					}
				})
				client := open(routetest.SlowDial(route, time.Second, new(atomic.Int32)))
				time.AfterFunc(after, client.Close)
				if err := routetest.Within(t, after+time.Millisecond, func(ctx context.Context) error { return call(ctx, client) }); !errors.Is(err, rueidis.ErrClosing) && !errors.Is(err, dial.ErrAborted) {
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
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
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
