package conn

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// concurrently makes n calls with a timeout, and returns how many have failed.
func concurrently(t *testing.T, n int, timeout time.Duration, call func(context.Context) error) int {
	var failed atomic.Int32
	var running sync.WaitGroup
	for range n {
		running.Go(func() {
			if within(t, timeout, call) != nil {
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
			virtual(t, func(t *testing.T, route *memory.Route) {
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
				if sent.Load() != ringSize/2 || pings.Load() != 1 {
					t.Errorf("Redis got %d writes and %d PINGs, want %d and 1", sent.Load(), pings.Load(), ringSize/2)
				}
				testutil.Check(t, within(t, hasty, call))
			})
		})
	}
}

// On a healthy server, only a burst of more than half a queue takes a second round trip.
func TestBurstWaitsForOnePing(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	virtual(t, func(t *testing.T, route *memory.Route) {
		client := openWithSmallRing(t, route, true, nil)
		route.SetLatency(roundTrip / 2)
		for calls, want := range map[int]time.Duration{ringSize / 2: roundTrip, ringSize: 2 * roundTrip} {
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
		"Redis answers":         {func(route *memory.Route, _ rueidis.Client) { route.Freeze(memory.None) }, 0},
		"the connection breaks": {func(route *memory.Route, _ rueidis.Client) { route.Cut(memory.All) }, ringSize},
		"the client closes":     {func(_ *memory.Route, client rueidis.Client) { client.Close() }, ringSize},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, route *memory.Route) {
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
