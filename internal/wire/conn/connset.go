package conn

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// A connSet is the set of connections to one server. After a failover, a Pinned retires its connSet and starts a new
// one.
type connSet struct {
	redis rueidis.Client

	server dial.ID // if it has a run ID, connections to other servers are rejected; guarded by Pinned.mu
	fresh  bool    // the set has had no connection yet; guarded by Pinned.mu

	published atomic.Pointer[dial.ID] // a copy of server for Pinned.Started, which every fetch calls

	cluster bool // Client.Replace has installed a cluster client: see unpinned.go

	calls     atomic.Int64      // the number of running calls
	isRetired atomic.Bool       // acquire fails
	idle      background.Signal // signaled when the last call of a retired connSet ends
}

func (p *Pinned) newConnSet(server dial.ID) (conns *connSet, err error) {
	conns, err = p.connect(func() *connSet { return conns })
	if conns != nil {
		conns.pinTo(server)
		conns.fresh = true
	}
	return conns, err
}

// connect returns a connSet whose connections may reach only the server of the connSet that pin returns at each dial.
// It dials none yet.
func (p *Pinned) connect(pin func() *connSet) (*connSet, error) {
	option := p.options.Redis
	// A connection that serves one call at a time is faster without pipelining. Shared connections pipeline anyway,
	// because the Connector hides their deadlines from rueidis.
	option.AlwaysPipelining = false
	redis, err := connector.NewLazy(option, func(ctx context.Context, _ rueidis.ClientOption) (*dial.Conn, error) {
		return p.dial(ctx, pin())
	})
	if err != nil {
		return nil, err
	}
	return &connSet{redis: redis, idle: background.NewSignal()}, nil
}

// pinTo sets the connSet's server. The caller holds Pinned.mu.
func (conns *connSet) pinTo(server dial.ID) {
	if server.Run == "" { // the connections may reach any process
		server.Started, server.StartedBy = 0, time.Time{}
	}
	conns.server = server
	conns.published.Store(&server)
}

// admitted records that the connSet has a connection. The caller holds Pinned.mu.
func (conns *connSet) admitted() { conns.fresh = false }

// acquire counts a call. It reports false if the connSet is retired.
func (conns *connSet) acquire() bool {
	conns.calls.Add(1)
	if conns.isRetired.Load() {
		conns.release()
		return false
	}
	return true
}

func (conns *connSet) release() {
	if conns.calls.Add(-1) == 0 && conns.isRetired.Load() {
		conns.idle.Give()
	}
}

// drain closes the connections of a retired connSet once no call uses them. Running calls may go on while the server
// may still be the primary, that is, until the term t ends. They then get timeout to finish.
func (conns *connSet) drain(t *term, timeout time.Duration) {
	for conns.isBusy() && t.ended.Err() == nil {
		_ = background.Wait(t.ended, conns.idle)
	}
	if t.ended.Err() != nil {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		for conns.isBusy() && ctx.Err() == nil {
			_ = background.Wait(ctx, conns.idle)
		}
		conns.abort()
	}
	conns.redis.Close() // a stream keeps its connection until it has been read
}

func (conns *connSet) isBusy() bool { return conns.calls.Load() > 0 }

// abort closes the connections, even if they are in use.
func (conns *connSet) abort() {
	if redis, ok := conns.redis.(*connector.Connector); ok {
		redis.Abort()
	}
}
