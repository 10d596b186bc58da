package connector

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

const passing = ringSize * 3 / 4 // the calls that a Backlog lets into one queue

// concurrently makes n calls with a timeout, and returns how many have failed.
func concurrently(t *testing.T, n int, timeout time.Duration, call func(context.Context) error) int {
	var failed atomic.Int32
	var running sync.WaitGroup
	for range n {
		running.Go(func() {
			if routetest.Within(t, timeout, call) != nil {
				failed.Add(1)
			}
		})
	}
	running.Wait()
	return int(failed.Load())
}

func TestCallsKeepTheirDeadlineOnASilentServer(t *testing.T) {
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				var pings, sent atomic.Int32
				route.Observe(func(command []string) {
					switch command[0] {
					case "PING":
						pings.Add(1)
					case "SET", "EVALSHA":
						sent.Add(1)
					}
				})
				client := openWithSmallRing(t, route, true, func(o *rueidis.ClientOption) { o.Dialer.KeepAlive = time.Hour })
				call := func(ctx context.Context) error { return write(ctx, client, "k", "v") }
				route.Freeze(memory.All)
				time.AfterFunc(time.Second, func() { route.Freeze(memory.None) })
				for range 10 {
					concurrently(t, ringSize, hasty, call)
				}
				time.Sleep(time.Second)
				if sent.Load() != passing || pings.Load() != 1 {
					t.Errorf("Redis got %d writes and %d PINGs, want %d and 1", sent.Load(), pings.Load(), passing)
				}
				testutil.Check(t, routetest.Within(t, hasty, call))
			})
		})
	}
}

// On a healthy server, only a burst of more than three quarters of a queue takes a second round trip.
func TestBurstWaitsForOnePing(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openWithSmallRing(t, route, true, nil)
		route.SetLatency(roundTrip / 2)
		for calls, want := range map[int]time.Duration{passing: roundTrip, ringSize: 2 * roundTrip} {
			began := time.Now()
			failed := concurrently(t, calls, time.Second, func(ctx context.Context) error { return getShared(ctx, client) })
			if took := time.Since(began); took != want || failed > 0 {
				t.Errorf("%d calls took %v, and %d failed; want %v and none", calls, took, failed, want)
			}
		}
	})
}

func TestWaitingCallsEndWithTheStall(t *testing.T) {
	for name, test := range map[string]struct {
		end    func(*memory.Route, rueidis.Client)
		failed int
	}{
		"Redis answers": {func(route *memory.Route, _ rueidis.Client) { route.Freeze(memory.None) }, 0},
		"the connection breaks": {func(route *memory.Route, _ rueidis.Client) {
			route.Cut(memory.All)
			route.Freeze(memory.None)
		}, passing}, // the waiting calls use a new connection
		"Redis is gone": {func(route *memory.Route, _ rueidis.Client) {
			route.Refuse(memory.All)
			route.Cut(memory.All)
		}, ringSize},
		"the client closes": {func(_ *memory.Route, client rueidis.Client) { client.Close() }, ringSize},
	} {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				client := openWithSmallRing(t, route, true, nil)
				route.Freeze(memory.All)
				time.AfterFunc(time.Second, func() { test.end(route, client) })
				failed := concurrently(t, ringSize, time.Minute, func(ctx context.Context) error {
					err := getShared(ctx, client)
					if errors.Is(err, context.DeadlineExceeded) {
						t.Error("a call has waited for its deadline")
					}
					return err
				})
				if failed != test.failed {
					t.Errorf("%d calls failed, want %d", failed, test.failed)
				}
			})
		})
	}
}

// openFour returns a client with four open connections, whose queues have the default size. The first connection takes
// the route first.
func openFour(t *testing.T, first, others *memory.Route) rueidis.Client {
	t.Helper()
	var dials atomic.Int32
	client := openWithSmallRing(t, others, true, func(o *rueidis.ClientOption) {
		o.PipelineMultiplex, o.RingScaleEachConn, o.Dialer.KeepAlive = 2, 0, time.Hour
		o.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			if dials.Add(1) == 1 {
				return first.Dial()
			}
			return others.Dial()
		}
	})
	others.SetLatency(time.Millisecond)
	first.SetLatency(time.Millisecond)
	for range 10 {
		concurrently(t, 20, time.Second, func(ctx context.Context) error { return getShared(ctx, client) })
	}
	if n := dials.Load(); n != 4 {
		t.Fatalf("concurrent calls have opened %d connections, want 4", n)
	}
	return client
}

const defaultRingSize = 1 << rueidis.DefaultRingScale

func TestBurstThatFitsAllQueuesTakesOneRoundTrip(t *testing.T) {
	const roundTrip = 30 * time.Millisecond
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openFour(t, route, route)
		route.SetLatency(roundTrip / 2)
		get := func(ctx context.Context) error { return getShared(ctx, client) }
		if failed := concurrently(t, 3000, 2*roundTrip-time.Millisecond, get); failed > 0 {
			t.Errorf("%d calls have failed on a healthy server", failed)
		}
	})
}

// rueidis sends all commands without a key on its first connection, so they have only one queue.
func TestBurstWithoutKeysKeepsItsDeadlineOnASilentServer(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openFour(t, route, route)
		route.Freeze(memory.All)
		time.AfterFunc(time.Second, func() { route.Freeze(memory.None) })
		concurrently(t, 2*defaultRingSize, hasty, func(ctx context.Context) error {
			return client.Do(ctx, client.B().Publish().Channel("news").Message("m").Build()).Error()
		})
	})
}

func TestCallsResumeWhileOneConnectionStillHangs(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, others *memory.Route) {
		server := memory.New()
		t.Cleanup(server.Close)
		first := server.NewRoute()
		client := openFour(t, first, others)
		get := func(ctx context.Context) error { return getShared(ctx, client) }
		first.Freeze(memory.All)
		defer first.Freeze(memory.None)
		others.Freeze(memory.All)
		concurrently(t, 4*defaultRingSize, hasty, get)
		others.Freeze(memory.None)
		time.Sleep(time.Second)
		if failed := concurrently(t, 200, hasty, get); failed > 100 { // about 50 take the first connection
			t.Errorf("%d of 200 calls have failed while three of four connections worked", failed)
		}
	})
}

// A call that runs alone takes the first connection too.
func TestLoneCallerKeepsItsDeadlineOnASilentServer(t *testing.T) {
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
				client := openFour(t, route, route)
				route.Freeze(memory.All)
				time.AfterFunc(time.Minute, func() { route.Freeze(memory.None) })
				for range 2 * defaultRingSize {
					_ = routetest.Within(t, 5*time.Millisecond, func(ctx context.Context) error { return write(ctx, client, "k", "v") })
				}
			})
		})
	}
}

func TestOverdueCallsLeaveALoneCallerOnTheFirstConnection(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, others *memory.Route) {
		server := memory.New()
		t.Cleanup(server.Close)
		client := openFour(t, server.NewRoute(), others)
		get := func(ctx context.Context) error { return getShared(ctx, client) }
		others.Freeze(memory.All)
		var overdue sync.WaitGroup
		defer overdue.Wait()
		defer others.Freeze(memory.None)
		for range 40 {
			call := NewOutlasting(time.Now().Add(hasty))
			overdue.Go(func() { testutil.Check(t, get(call.Attach(context.Background()))) })
			time.AfterFunc(hasty, call.Leave)
		}
		time.Sleep(2 * hasty)
		for range 40 {
			testutil.Check(t, routetest.Within(t, hasty, get))
		}
	})
}

// The gate's PINGs must not make a lone caller change its connection, on which its timed-out writes still wait.
func TestLoneWriterKeepsItsOrderWhenTheGateOpens(t *testing.T) {
	for _, name := range []string{"command", "pipeline"} {
		write := writes[name]
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) })
				server := memory.New()
				t.Cleanup(server.Close)
				first, others := server.NewRoute(), server.NewRoute()
				client := openFour(t, first, others)
				first.Freeze(memory.All)
				time.AfterFunc(10*time.Second, func() { first.Freeze(memory.None) })
				var last string
				for n, acknowledged := 0, false; !acknowledged; n++ {
					last = strconv.Itoa(n)
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
					acknowledged = write(ctx, client, "k", last) == nil
					cancel()
				}
				time.Sleep(time.Minute)
				if got, err := client.Do(t.Context(), client.B().Get().Key("k").Build()).ToString(); got != last {
					t.Errorf("write %s was acknowledged last, but Redis holds %q (%v)", last, got, err)
				}
			})
		})
	}
}
