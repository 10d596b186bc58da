package servers

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Config is what the servers have to know of the client. Every field is required, unless it says otherwise.
type Config struct {
	Redis          rueidis.ClientOption
	Prefixes       []string // see Followed
	MaxStaleness   time.Duration
	RemoteTimeout  time.Duration // of one round trip
	Heartbeat      time.Duration // of the links
	Canary         time.Duration // from one canary to the next; 0: there is none
	Degrade        bool          // a server that does not announce what changes is used all the same
	Freeze         bool          // what L1 holds may be served while a link is down
	FollowReplicas bool          // replicas tell what changes, where there are any

	Untracked func() Mode             // returns the best mode for a server that does not announce what changes
	CacheOf   func(key string) string // returns the prefix of the cache that a key belongs to, for the log

	Local      *localcache.Cache
	Secrets    *secret.Keeper
	Telemetry  *telemetry.Telemetry
	Logger     *slog.Logger
	Background *background.Group // ends before close
	News       News
}

// News is all that the servers tell the packages above. The goroutines that read the links call the methods, so no method may block.
type News interface {
	// Invalidate says that somebody has written a key.
	Invalidate(key string)
	// Flushed says that L1 has forgotten everything that came from a server.
	Flushed(FlushReason)
	// Linked says that a server has a link. If it has resumed, L1 serves what the link before covered. Otherwise whoever is told may read that again.
	Linked(s *Server, resumed bool)
	// Wake says that a push may never come for which somebody waits. Whoever waits has to look at Redis again.
	Wake()
}

// A FlushReason is why L1 forgets everything, of one server or of all.
type FlushReason int

// The reasons.
const (
	FlushReconnect FlushReason = iota // the link was lost
	FlushOverflow                     // one push had too many keys
	FlushAll                          // FLUSHALL or FLUSHDB
	FlushGap                          // messages of the bus are missing, or nobody understands them
	FlushManual                       // somebody has asked for it
	FlushTopology                     // a server has lost slots, or is no longer the primary
	FlushReasons   = iota
)

// String returns the reason as events and metrics have it.
func (r FlushReason) String() string {
	return [FlushReasons]string{"reconnect", "overflow", "flush_all", "gap", "manual", "topology"}[r]
}

// A Pool is the Redis servers of a client. It knows which of them answers for a key.
type Pool struct {
	Config
	Client    rueidis.Client // finds the server of a key by itself: the one of the only server, or one that follows redirections; nil without Redis
	routing   atomic.Pointer[routing]
	unowned   *Server    // stands for the owner of keys whose owner is not known or not open, in a cluster and with sentinels
	primaries *primaries // nil for one server that is always the same
	watch     watch
	floors    *floors      // nil unless replicas are to be read
	seed      maphash.Seed // of this node's order of replicas
	prefixes  prefixes
	closed    atomic.Bool

	containment containment
}

// New makes the pool of a client, which Open connects.
func New(config Config) *Pool {
	p := &Pool{Config: config, seed: maphash.MakeSeed(), containment: containment{asking: make(chan struct{}, 1)}}
	p.prefixes.followed.Store(&config.Prefixes)
	p.prefixes.tracked.Store(&config.Prefixes)
	if p.readsReplicas() {
		p.floors = &floors{seed: p.seed}
	}
	p.routing.Store(new(routing))
	return p
}

// readsReplicas reports whether somebody chooses servers to read from.
func (p *Pool) readsReplicas() bool { return p.Redis.ReadNodeSelector != nil }

// linkDeadline is how long a round trip on a link may take.
func (p *Pool) linkDeadline() time.Duration { return max(tracking.DefaultDeadline, p.RemoteTimeout) }

// Open connects to what the options name: one server, the primary that sentinels know, or the primaries of a cluster.
func (p *Pool) Open(ctx context.Context) error {
	if err := p.connect(ctx); err != nil {
		return p.diagnose(ctx, err)
	}
	return nil
}

func (p *Pool) connect(ctx context.Context) error {
	if p.Redis.Sentinel.MasterSet != "" {
		return p.connectPrimaries(ctx, newSentinels(p))
	}
	addresses := p.Redis.InitAddress
	s := p.newPrimary(tracking.Node{Address: addresses[0]}, false)
	s.replicas.set(p.namedReplicas())
	p.routeOnly(s)
	err := s.open(ctx)
	switch {
	case errors.Is(err, tracking.ErrClusterNode), errors.Is(err, tracking.ErrLinkDown) && len(addresses) > 1 && ctx.Err() == nil:
		s.guard.Close()
		s.Shard.Close()
		return p.connectCluster(ctx)
	case err != nil:
		return err
	case len(addresses) > 1:
		return NewWrongOption("Redis.InitAddress", fmt.Sprintf("%q", addresses), "must name one server, or nodes of a cluster: the first is a server on its own")
	}
	if err := p.replicasUnnamed(); err != nil {
		return err
	}
	p.Client = s.guard.Client()
	if err := s.prove(ctx); err != nil {
		return err
	}
	s.tend()
	return nil
}

func (p *Pool) namedReplicas() []tracking.Node {
	return lists.Map(p.Redis.Standalone.ReplicaAddress, func(address string) tracking.Node { return tracking.Node{Address: address} })
}

// replicasUnnamed returns an error if replicas of a server on its own are to be followed, and nobody has named them.
func (p *Pool) replicasUnnamed() error {
	if !p.FollowReplicas || len(p.Redis.Standalone.ReplicaAddress) > 0 {
		return nil
	}
	return NewWrongOption("FollowReplicas", true, "needs to know the replicas: name them in Redis.Standalone.ReplicaAddress, or name sentinels or a node of a cluster")
}

// OpenWithoutRedis is Open for a client without Redis. Its only server has a link to the other nodes, which the caller sets.
func (p *Pool) OpenWithoutRedis(name string) *Server {
	s := p.newServer(tracking.Node{Address: name})
	p.routeOnly(s)
	return s
}

// optionFor says how to connect to one server.
func (p *Pool) optionFor(address string) rueidis.ClientOption {
	option := p.Redis
	option.InitAddress = []string{address}
	option.Sentinel = rueidis.SentinelOption{}
	option.ForceSingleClient = true
	return withoutReplicas(option)
}

// withoutReplicas leaves out what tells rueidis of replicas. rueidis would read them without knowing how far they are behind.
func withoutReplicas(option rueidis.ClientOption) rueidis.ClientOption {
	option.ReadNodeSelector, option.EnableReplicaAZInfo, option.Standalone = nil, false, rueidis.StandaloneOption{}
	return option
}

// Suspend is the first step to the end of the pool. Nothing that came from the servers can be served afterwards.
func (p *Pool) Suspend() {
	p.closed.Store(true)
	for _, s := range p.All() {
		s.suspend()
	}
}

// IsClosed reports whether the pool was suspended.
func (p *Pool) IsClosed() bool { return p.closed.Load() }

// Close ends the connections.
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

// Fence returns once L1 knows every write that the servers had acknowledged when Fence was called. If a replica does not catch up in time, it is suspended
// until it does.
func (p *Pool) Fence(ctx context.Context) error {
	since := nextTick()
	return p.timeFence(ctx, func() error {
		return InParallel(p.All(), func(s *Server) error {
			raise(&s.replicaFloor, since) // also for a replica that is opened later
			r, err := s.fence(ctx, since)
			if err != nil && Fenced(err) {
				r.Shard.Suspend()
				return nil
			}
			return err
		})
	})
}

// FenceShortly is Fence for a read of a key of this server, within RemoteTimeout. The read can ask Redis if the link does not answer in time, or if a replica
// is behind: see Fenced.
func (s *Server) FenceShortly(ctx context.Context) error {
	since := nextTick()
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	return s.pool.timeFence(ctx, func() error {
		_, err := s.fence(ctx, since)
		return err
	})
}

func (p *Pool) timeFence(ctx context.Context, fence func() error) error {
	if p.closed.Load() {
		return errs.ErrClosed
	}
	began := time.Now()
	err := fence()
	if p.Client != nil { // else nothing was fenced
		p.Telemetry.Fence(ctx, time.Since(began), err)
	}
	if err != nil && p.closed.Load() {
		return errs.ErrClosed
	}
	return err
}

// InParallel calls do for each server at once, and returns the errors joined. A single error stays as it is.
func InParallel(servers []*Server, do func(*Server) error) error {
	if len(servers) == 1 {
		return do(servers[0])
	}
	failures := make([]error, len(servers))
	var running sync.WaitGroup
	for i, s := range servers {
		running.Go(func() { failures[i] = do(s) })
	}
	running.Wait()
	return errors.Join(failures...)
}

// Warn logs what an operator should know.
func (p *Pool) Warn(ctx context.Context, message string, err error) {
	p.Logger.LogAttrs(ctx, slog.LevelWarn, message, slog.String("error", err.Error()))
}

// warnOnce logs the failure of something that is tried again and again, unless it is the one that was logged last. A success clears last.
func (p *Pool) warnOnce(ctx context.Context, last *string, message, address string, err error) {
	if err == nil {
		*last = ""
	} else if ctx.Err() == nil && err.Error() != *last {
		*last = err.Error()
		p.Logger.LogAttrs(ctx, slog.LevelWarn, message, slog.String("server", address), slog.String("error", *last))
	}
}
