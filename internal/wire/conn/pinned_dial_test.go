package conn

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
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// forBothConnections runs a test with a call that takes a shared connection, and with one that takes an exclusive one.
func forBothConnections(t *testing.T, body func(*testing.T, *memory.Route, routetest.Call)) {
	for name, call := range map[string]routetest.Call{
		"shared":    routetest.SetShared,
		"exclusive": routetest.GetExclusive,
	} {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) { body(t, route, call) })
		})
	}
}

func dialingWith(t *testing.T, open routetest.DialFunc) *Pinned {
	return newGuard(t, "memory", func(o *Options) {
		o.Redis.DialCtxFn = open
		o.Redis = dial.Bound(o.Redis)
	})
}

func TestHangingDialIsADialFailure(t *testing.T) {
	forBothConnections(t, func(t *testing.T, route *memory.Route, call routetest.Call) {
		p := dialingWith(t, routetest.SlowDial(route, 30*time.Second, new(atomic.Int32)))
		err := call(t.Context(), p.Client())
		if !dial.NotSent(err) || !strings.Contains(err.Error(), "Dialer.Timeout") || p.DialFailure() == nil {
			t.Errorf("the call returned %v, and the dial failure is %v", err, p.DialFailure())
		}
	})
}

func TestPanicInADialFailsTheCall(t *testing.T) {
	forBothConnections(t, func(t *testing.T, _ *memory.Route, call routetest.Call) {
		p := dialingWith(t, func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { panic("no certificate") })
		if err := call(t.Context(), p.Client()); !dial.NotSent(err) || !strings.Contains(err.Error(), "no certificate") {
			t.Error(err)
		}
	})
}

// A connection that a caller had no time to wait for says nothing of the server.
func TestAHurriedCallerMakesNoTrouble(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		g := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn = routetest.SlowDial(route, time.Second, new(atomic.Int32)) })
		if err := routetest.Within(t, 10*time.Millisecond, func(ctx context.Context) error { return routetest.GetExclusive(ctx, g.Client()) }); !errors.Is(err, context.DeadlineExceeded) || !dial.NotSent(err) {
			t.Errorf("%v, want that there was no time", err)
		}
		if trouble := g.DialFailure(); trouble != nil {
			t.Errorf("all others are told of trouble: %v", trouble)
		}
	})
}

// withoutContexts stands for a version of rueidis that passes no caller's context to its dials.
type withoutContexts struct{ rueidis.Client }

func (r withoutContexts) Do(_ context.Context, command rueidis.Completed) rueidis.RedisResult {
	return r.Client.Do(context.Background(), command)
}

func (r withoutContexts) DoMulti(_ context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return r.Client.DoMulti(context.Background(), commands...)
}

func TestCommandsStayPinnedIfRueidisDropsTheContext(t *testing.T) {
	forBothConnections(t, func(t *testing.T, route *memory.Route, call routetest.Call) {
		right, wrong := dialingWith(t, route.Option().DialCtxFn), dialingWith(t, route.Option().DialCtxFn)
		wrong.onTrackingDial(&dial.Conn{Server: dial.ID{Run: "another server"}}, nil)
		for p, want := range map[*Pinned]error{right: nil, wrong: ErrWrongServer} {
			p.Live()
			c := p.redis().(*connector.Connector)
			c.Client = withoutContexts{c.Client}
			if err := call(t.Context(), p.Client()); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

// Close aborts rueidis's handshake, which follows the one that identifies the server.
func TestCloseDuringAHandshakeReturnsErrClosing(t *testing.T) {
	forBothConnections(t, func(t *testing.T, route *memory.Route, call routetest.Call) {
		route.Observe(func(command []string) {
			if command[0] == "HELLO" {
				time.Sleep(time.Second)
			}
		})
		p := dialingWith(t, route.Option().DialCtxFn)
		time.AfterFunc(1500*time.Millisecond, p.Close)
		if err := call(t.Context(), p.Client()); !errors.Is(err, rueidis.ErrClosing) {
			t.Error(err)
		}
	})
}

func TestCloseWaitsOnceForASilentServer(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(10 * time.Millisecond)
		p := dialingWith(t, route.Option().DialCtxFn)
		routetest.Burst(t.Context(), t, p.Client(), 4)
		route.Freeze(memory.Data)
		_ = routetest.Within(t, connector.CloseGrace, func(context.Context) error { p.CloseWithin(context.Background()); return nil })
	})
}
