package conn

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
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

func changeContexts(p *Pinned, change func(context.Context) context.Context) {
	c := p.current.Load().redis.(*Connector)
	c.Client = changedRueidis{c.Client, change}
}

type callFunc = func(context.Context, rueidis.Client) error

func TestDialOutlivesItsCallerIfRueidisWrapsTheContext(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call callFunc) {
		var dials atomic.Int32
		p := open(slowDial(route, time.Second, &dials))
		changeContexts(p, func(ctx context.Context) context.Context { return struct{ context.Context }{ctx} })
		do := func(ctx context.Context) error { return call(ctx, p.Client()) }
		if err := within(t, time.Millisecond, do); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("during the dial: %v", err)
		}
		time.Sleep(2 * time.Second)
		testutil.Check(t, within(t, time.Millisecond, do))
		if n := dials.Load(); n != 1 {
			t.Errorf("%d dials, want 1", n)
		}
	})
}

func TestCommandsStayPinnedIfRueidisDropsTheContext(t *testing.T) {
	forEachCall(t, func(t *testing.T, route *memory.Route, open func(dialFunc) *Pinned, call callFunc) {
		dial := slowDial(route, 0, new(atomic.Int32))
		right, wrong := open(dial), open(dial)
		wrong.onTrackingDial(&Conn{Server: ID{Run: "another server"}}, nil)
		for p, want := range map[*Pinned]error{right: nil, wrong: ErrWrongServer} {
			p.Live()
			changeContexts(p, func(context.Context) context.Context { return context.Background() })
			if err := call(t.Context(), p.Client()); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

func TestPoolCountsDedicatedConnectionsButNotThoseOfRueidisItself(t *testing.T) {
	virtual(t, func(t *testing.T, route *memory.Route) {
		p := newGuard(t, "memory", func(o *Options) { o.Redis.DialCtxFn = slowDial(route, 0, new(atomic.Int32)) })
		c := p.current.Load().redis.(*Connector)
		_, release := c.Dedicate()
		release()
		testutil.Check(t, setShared(context.Background(), c.Client))
		if open, counted := route.Open(), c.pool.open.Load(); open != 2 || counted != 1 {
			t.Errorf("the pool counts %d of %d connections, want 1 of 2", counted, open)
		}
	})
}
