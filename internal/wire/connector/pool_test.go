package connector

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// rueidis panics if Redis answers its UNSUBSCRIBE with BUSY. Plain rueidis sends none after a blocking command.
func TestExclusiveConnectionsNeverUnsubscribe(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.Observe(func(command []string) {
			if command[0] == "UNSUBSCRIBE" {
				t.Error("UNSUBSCRIBE was sent")
			}
		})
		client := openLazy(t, route.Option().DialCtxFn, nil)
		testutil.Check(t, routetest.GetExclusive(t.Context(), client)) // a context without a deadline starts rueidis's pipelining
	})
}

func TestConnectionThatFallsSilentAfterItsHandshakeIsReplaced(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		var pings atomic.Int32
		route.Observe(func(command []string) {
			if command[0] == "PING" && pings.Add(1) == 1 {
				time.Sleep(50 * time.Second)
			}
		})
		client := openLazy(t, route.Option().DialCtxFn, func(o *rueidis.ClientOption) { o.Dialer.Timeout = time.Second })
		get := func(ctx context.Context) error { return routetest.GetExclusive(ctx, client) }
		_ = routetest.Within(t, 4*time.Second, get)
		testutil.Check(t, routetest.Within(t, time.Second, get))
	})
}

func TestIdleConnectionsClose(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(10 * time.Millisecond)
		var dials atomic.Int32
		client := openLazy(t, routetest.SlowDial(route, 0, &dials), nil)
		routetest.Burst(t.Context(), t, client, 50)
		for range 60 {
			routetest.Burst(t.Context(), t, client, 10)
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
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		route.SetLatency(100 * time.Millisecond)
		var dials atomic.Int32
		client := openLazy(t, routetest.SlowDial(route, 0, &dials), oneSharedConnection)
		var saturated atomic.Bool
		time.AfterFunc(time.Millisecond, func() { saturated.Store(client.Saturated()) })
		routetest.Burst(context.WithValue(t.Context(), LimitedKey{}, true), t, client, 3*maxExclusive)
		if n := dials.Load(); n != maxExclusive+1 || !saturated.Load() || client.Saturated() {
			t.Errorf("%d connections, want %d; saturated during the burst: %v, after it: %v", n, maxExclusive+1, saturated.Load(), client.Saturated())
		}
	})
}

func TestPoolCountsDedicatedConnectionsButNotThoseOfRueidisItself(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		c := openLazy(t, route.Option().DialCtxFn, nil)
		_, release := c.Dedicate()
		release()
		testutil.Check(t, routetest.SetShared(context.Background(), c.Client))
		if open, counted := route.Open(), c.pool.open.Load(); open != 2 || counted != 1 {
			t.Errorf("the pool counts %d of %d connections, want 1 of 2", counted, open)
		}
	})
}
