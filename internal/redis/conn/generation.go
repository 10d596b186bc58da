package conn

import (
	"context"
	"crypto/tls"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// A generation is the connections to one server.
type generation struct {
	redis rueidis.Client

	server ID   // with a run ID: no other is let in; guarded by the guard's lock
	fresh  bool // no connection has been made; guarded likewise

	slotted bool // redis is for a cluster

	calls     atomic.Int64 // under way
	isRetired atomic.Bool
	idle      background.Signal // holds a token when a call of a retired generation was the last

	mu    sync.Mutex
	conns map[*conn]struct{}
}

func (g *Pinned) newGeneration(server ID) (*generation, error) {
	n := &generation{server: server, fresh: true, idle: background.NewSignal(), conns: make(map[*conn]struct{})}
	option := g.options.Redis
	option.DialFn = nil
	option.AlwaysPipelining = false // connections of one caller each are faster without; for the others see shared
	opening := true
	option.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if opening {
			return nil, errOpening // rueidis would wait for it, whatever the caller's context says
		}
		return g.dial(ctx, n)
	}
	var err error
	n.redis, err = rueidis.NewClient(option)
	opening = false
	if n.redis == nil {
		return nil, err
	}
	return n, nil
}

// enter counts a call; false if the generation takes none any more.
func (n *generation) enter() bool {
	n.calls.Add(1)
	if n.isRetired.Load() {
		n.leave()
		return false
	}
	return true
}

func (n *generation) leave() {
	if n.calls.Add(-1) == 0 && n.isRetired.Load() {
		n.idle.Give()
	}
}

func (n *generation) add(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[c] = struct{}{}
	c.closed = func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.conns, c)
	}
}

// end lets the calls that are under way end, for as long as patience lasts, and closes the connections. The generation is retired.
func (n *generation) end(patience time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for n.calls.Load() > 0 && background.Wait(ctx, n.idle) == nil {
	}
	n.cut()
	n.redis.Close()
}

// cut closes the connections under whoever uses them.
func (n *generation) cut() {
	n.mu.Lock()
	conns := slices.Collect(maps.Keys(n.conns))
	n.mu.Unlock()
	for _, c := range conns {
		c.end()
	}
}
