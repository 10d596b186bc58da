package servers

import (
	"context"
	"fmt"
	"hash/maphash"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/startup"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
)

// A Pool is the Redis servers of a client.
type Pool struct {
	Config
	Client rueidis.Client // finds a key's server by itself; nil without Redis

	floors    *replica.Floors // nil unless replicas are read
	protocol  protocol        // tracked, unless UseBus was called
	routing   atomic.Pointer[routing]
	unowned   *Server    // stands in for an owner that is unknown or not open; nil without primaries
	primaries *primaries // nil for a single server that answered Open
	watch     watch
	seed      maphash.Seed // of this node's ranking of replicas
	prefixes  prefixes
	contained replica.Floor // see Contained
	closed    atomic.Bool
}

// New returns a pool. It does not connect.
func New(config Config) *Pool {
	config.customDial = config.Redis.DialCtxFn != nil || config.Redis.DialFn != nil
	config.Redis = conn.ShareCredentials(conn.BoundDials(config.Redis), conn.Renewal{Logger: config.Logger})
	p := &Pool{Config: config, protocol: tracked{}, seed: maphash.MakeSeed()}
	p.prefixes.requested.Store(&config.Prefixes)
	p.prefixes.usable.Store(&config.Prefixes)
	if p.readsReplicas() {
		p.floors = replica.NewFloors()
	}
	p.routing.Store(new(routing))
	return p
}

// Open connects to one server, to the primary that sentinels name, or to the primaries of a cluster.
func (p *Pool) Open(ctx context.Context) error {
	err := p.protocol.connect(ctx, p)
	if err == nil {
		return nil
	}
	err = startup.Diagnose(ctx, &startup.Options{Redis: p.Redis, RemoteTimeout: p.RemoteTimeout, CustomDial: p.customDial}, err)
	if startup.WorthWaiting(ctx, err) {
		return fmt.Errorf("%.0w%w", errs.ErrUnavailable, err) // it matches ErrUnavailable without its text
	}
	return err
}

// discover prepares the pool to ask for its primaries.
func (p *Pool) discover() *primaries {
	switch {
	case p.Redis.Sentinel.MasterSet != "":
		return newPrimaries(p, topology.NewSentinel)
	case len(p.Redis.InitAddress) > 1:
		return newPrimaries(p, topology.NewCluster)
	}
	return newPrimaries(p, topology.NewUnknown)
}

// Suspend is the first step of closing. L1 serves nothing afterwards.
func (p *Pool) Suspend() {
	p.closed.Store(true)
	for _, s := range p.All() {
		s.suspend()
	}
}

// IsClosed reports whether Suspend was called.
func (p *Pool) IsClosed() bool { return p.closed.Load() }

// Close closes all connections.
func (p *Pool) Close(ctx context.Context) (err error) {
	if p.primaries != nil {
		err = p.primaries.close(ctx)
	} else if only := p.routing.Load().only; only != nil {
		err = only.close(ctx)
	}
	if p.Client != nil {
		p.Client.Close()
	}
	return err
}

// Refusals returns the active refusals of all servers.
func (p *Pool) Refusals() (all []send.Refusal) {
	for _, s := range p.All() {
		all = append(all, s.Send.Refusals.Active()...)
		if r := s.Replica(); r != nil {
			all = append(all, r.Send.Refusals.Active()...)
		}
	}
	return all
}
