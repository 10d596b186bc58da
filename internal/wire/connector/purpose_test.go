package connector

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/routetest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// changedRueidis stands for a version of rueidis that passes another context to its dials.
type changedRueidis struct {
	rueidis.Client
	change func(context.Context) context.Context
}

func (r changedRueidis) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return r.Client.Do(r.change(ctx), command)
}

func (r changedRueidis) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return r.Client.DoMulti(r.change(ctx), commands...)
}

func TestDialOutlivesItsCallerIfRueidisWrapsTheContext(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(routetest.DialFunc) *Connector, call routetest.Call) {
		var dials atomic.Int32
		c := open(routetest.SlowDial(route, time.Second, &dials))
		c.Client = changedRueidis{c.Client, func(ctx context.Context) context.Context { return struct{ context.Context }{ctx} }}
		do := func(ctx context.Context) error { return call(ctx, c) }
		if err := routetest.Within(t, time.Millisecond, do); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("during the dial: %v", err)
		}
		time.Sleep(2 * time.Second)
		testutil.Check(t, routetest.Within(t, time.Millisecond, do))
		if n := dials.Load(); n != 1 {
			t.Errorf("%d dials, want 1", n)
		}
	})
}
