package connector

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

const (
	ringScale = 4
	ringSize  = 1 << ringScale
	hasty     = 50 * time.Millisecond // a timeout
)

// openWithSmallRing returns a client with one shared connection, which outlasts any stall. Unless single is set, the
// client sends as it does for a cluster or Sentinel whose owner is unknown, so that no Backlog keeps the queue short.
func openWithSmallRing(t *testing.T, route *memory.Route, single bool, change func(*rueidis.ClientOption)) rueidis.Client {
	t.Helper()
	option := route.Option()
	option.ForceSingleClient, option.DisableCache, option.DisableRetry = single, true, true
	option.PipelineMultiplex, option.RingScaleEachConn, option.ConnWriteTimeout = -1, ringScale, time.Hour
	if change != nil {
		change(&option)
	}
	client, err := NewClient(option)
	testutil.Check(t, err)
	t.Cleanup(client.Close)
	return client
}

func forEachKind(t *testing.T, body func(t *testing.T, route *memory.Route, single bool)) {
	for name, single := range map[string]bool{"one server": true, "several servers": false} {
		t.Run(name, func(t *testing.T) {
			routetest.Virtual(t, func(t *testing.T, route *memory.Route) { body(t, route, single) })
		})
	}
}

// writes are the ways to send a command whose last two arguments are a key and a value.
var writes = map[string]func(ctx context.Context, c rueidis.Client, key, value string) error{
	"command": func(ctx context.Context, c rueidis.Client, key, value string) error {
		return c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).NonRedisError()
	},
	"pipeline": func(ctx context.Context, c rueidis.Client, key, value string) error {
		return c.DoMulti(ctx, c.B().Get().Key(key).Build(), c.B().Set().Key(key).Value(value).Build())[1].NonRedisError()
	},
	"script": func(ctx context.Context, c rueidis.Client, key, value string) error {
		return c.Do(ctx, c.B().Evalsha().Sha1("any").Numkeys(1).Key(key).Arg(value).Build()).NonRedisError()
	},
}

// Each worker writes rising numbers to its own key during a stall, until a write succeeds.
func TestTimedOutWritesStayFewAndInOrder(t *testing.T) {
	const workers = 8
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			forEachKind(t, func(t *testing.T, route *memory.Route, single bool) {
				var executed atomic.Int32
				var latest sync.Map
				route.Observe(func(command []string) {
					if command[0] != "SET" && command[0] != "EVALSHA" {
						return
					}
					executed.Add(1)
					key := command[len(command)-2]
					number, _ := strconv.Atoi(command[len(command)-1])
					if before, ok := latest.Swap(key, number); ok && before.(int) > number {
						t.Errorf("write %d of key %s has overwritten write %d", number, key, before)
					}
				})
				client := openWithSmallRing(t, route, single, nil)
				route.Freeze(memory.All)
				time.AfterFunc(4*time.Second+hasty/2, func() { route.Freeze(memory.None) })
				var running sync.WaitGroup
				for worker := range workers {
					running.Go(func() {
						for number, err := 0, context.DeadlineExceeded; err != nil; number++ {
							ctx, cancel := context.WithTimeout(t.Context(), hasty)
							err = write(ctx, client, strconv.Itoa(worker), strconv.Itoa(number))
							cancel()
						}
					})
				}
				running.Wait()
				time.Sleep(time.Second)
				// Beside a full queue, each worker has one write that waited for room, and one that succeeded.
				if n, limit := executed.Load(), int32(ringSize+1+2*workers); n > limit {
					t.Errorf("Redis has executed %d writes, want at most %d", n, limit)
				}
			})
		})
	}
}

// Only a write that meets a full queue waits beyond its deadline.
func TestOtherDetachedCallsKeepTheirDeadline(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openWithSmallRing(t, route, false, nil)
		expectTimeout := func(what string, call routetest.Call) {
			t.Helper()
			err := routetest.Within(t, hasty, func(ctx context.Context) error { return call(ctx, client) })
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s returned %v", what, err)
			}
		}
		route.Freeze(memory.All)
		defer route.Freeze(memory.None)
		expectTimeout("a write with room in the queue", routetest.SetShared)
		for range 2 * ringSize {
			expectTimeout("a read", getShared)
		}
		expectTimeout("a prompt write", calls["prompt"].do)
	})
}

func TestDetachedWriteLeavesDuringADial(t *testing.T) {
	forEachKind(t, func(t *testing.T, route *memory.Route, single bool) {
		var dials, sets atomic.Int32
		route.Observe(func(command []string) {
			if command[0] == "SET" {
				sets.Add(1)
			}
		})
		client := openWithSmallRing(t, route, single, func(o *rueidis.ClientOption) {
			o.DialCtxFn, o.Dialer.Timeout = routetest.SlowDial(route, time.Second, &dials), time.Minute
		})
		write := func(ctx context.Context) error { return routetest.SetShared(ctx, client) }
		testutil.Check(t, routetest.Within(t, hasty, write))
		route.Cut(memory.All)
		route.SetLatency(hasty) // the handshake outlasts a caller too
		time.Sleep(time.Second)
		for range 21 { // until the middle of the handshake
			if err := routetest.Within(t, hasty, write); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("during the dial: %v", err)
			}
		}
		time.Sleep(time.Second)
		if dialed, sent := dials.Load(), sets.Load(); dialed != 2 || sent != 1 {
			t.Errorf("%d dials and %d writes, want 2 and 1", dialed, sent)
		}
		testutil.Check(t, routetest.Within(t, time.Second, write))
	})
}

// rueidis calls Err after a refused dial too. A caller whose context ends just then waits for that attempt only.
func TestWriteThatEndsBetweenTwoAttemptsWaitsForNoDial(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openFour(t, route, route)
		err := routetest.Within(t, hasty, func(caller context.Context) error {
			send := func(ctx context.Context) []rueidis.RedisResult {
				if purposeOf(ctx) == openShared {
					time.Sleep(time.Second) // the dial
					return FailAll(ctx.Err(), 1)
				}
				_ = ctx.Err()
				<-caller.Done()
				synctest.Wait()
				return FailAll(errUnconnected, 1)
			}
			lent := background.Lend(caller)
			defer lent.End()
			return client.(*Connector).detach(lent, false /* tried */, true /* ordered */, send).wait(caller, 1)[0].Error()
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the write returned %v", err)
		}
	})
}

func getShared(ctx context.Context, c rueidis.Client) error {
	return c.Do(ctx, c.B().Get().Key("k").Build()).NonRedisError()
}
