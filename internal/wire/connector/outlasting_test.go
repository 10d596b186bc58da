package connector

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// outlast starts a write, and leaves it after hasty. The channel gets the write's error.
func outlast(client rueidis.Client) <-chan error {
	call := NewOutlasting(time.Now().Add(hasty))
	ended := make(chan error, 1)
	go func() { ended <- routetest.SetShared(call.Attach(context.Background()), client) }()
	time.Sleep(hasty)
	call.Leave()
	synctest.Wait()
	return ended
}

func countSets(route *memory.Route) *atomic.Int32 {
	var sets atomic.Int32
	route.Observe(func(command []string) {
		if command[0] == "SET" {
			sets.Add(1)
		}
	})
	return &sets
}

func TestOutlastingWriteIsDroppedDuringADial(t *testing.T) {
	forEachKind(t, func(t *testing.T, route *memory.Route, single bool) {
		var dials atomic.Int32
		client := openWithSmallRing(t, route, single, func(o *rueidis.ClientOption) {
			o.DialCtxFn, o.Dialer.Timeout = routetest.SlowDial(route, time.Second, &dials), time.Minute
		})
		write := func(ctx context.Context) error { return routetest.SetShared(ctx, client) }
		testutil.Check(t, routetest.Within(t, hasty, write))
		route.Cut(memory.All)
		time.Sleep(time.Second)
		sets := countSets(route)
		for range 10 {
			if ended := outlast(client); single && len(ended) == 0 {
				t.Error("an unsent write still waits for the dial")
			}
		}
		time.Sleep(time.Minute)
		if sent := sets.Load(); sent != 0 {
			t.Errorf("%d writes were sent after their callers had left", sent)
		}
	})
}

// Redis may still execute a write that is on its way, whether its connection was open or had to be dialed.
func TestOutlastingWriteWaitsForItsReply(t *testing.T) {
	for name, dials := range map[string]bool{"open connection": false, "new connection": true} {
		t.Run(name, func(t *testing.T) {
			forEachKind(t, func(t *testing.T, route *memory.Route, single bool) {
				client := openWithSmallRing(t, route, single, nil)
				if dials {
					testutil.Check(t, routetest.SetShared(t.Context(), client))
					route.Cut(memory.All)
					time.Sleep(time.Second)
				}
				route.Observe(func(command []string) {
					if command[0] == "SET" {
						route.Freeze(memory.All)
					}
				})
				ended := outlast(client)
				time.Sleep(time.Second)
				if len(ended) > 0 {
					t.Error("the write has ended without a reply")
				}
				route.Freeze(memory.None)
				testutil.Check(t, <-ended)
			})
		})
	}
}

func TestOutlastingWritesStayFewOnASilentServer(t *testing.T) {
	routetest.Virtual(t, func(t *testing.T, route *memory.Route) {
		client := openWithSmallRing(t, route, true, nil)
		route.Freeze(memory.All)
		defer route.Freeze(memory.None)
		waiting := 0
		for range 10 * ringSize {
			if len(outlast(client)) == 0 {
				waiting++
			}
		}
		if waiting > ringSize {
			t.Errorf("%d writes wait, want at most a queue's %d", waiting, ringSize)
		}
	})
}
