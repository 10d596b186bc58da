package servers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Server is where replies come from: a primary, or a replica that is read. A client without Redis has one server.
type Server struct {
	Node     tracking.Node // without an ID outside a cluster
	Shard    *localcache.Shard
	Send     *send.Client
	Tracking Tracking
	Primary  *Server // nil unless this is a replica

	pool       *Pool
	pinned     *conn.Pinned // of a primary: keeps the data connections on the server of the tracking connection
	invalid    error        // what is wrong with Options.Redis; pinned is nil then
	mode       modeState
	replicas   replicaSelector
	canary     canary
	placement  placementCheck
	loops      background.Group
	checked    atomic.Pointer[time.Time] // on a bus: when the last answered check was sent
	lateFence  atomic.Int64              // when the last fence began that a read gave up on: see FenceBriefly
	warnTooFar sync.Once
}

// newServer makes a server. configure sets the fields of its send.Config that depend on its kind.
func (p *Pool) newServer(node tracking.Node, configure func(*Server, *send.Config)) *Server {
	s := &Server{pool: p, Node: node, Shard: p.Local.NewShard()}
	s.Tracking.server, s.Tracking.since = s, time.Now()
	s.mode.shard, s.mode.closed, s.mode.changed = s.Shard, &p.closed, background.NewSignal()
	s.replicas.primary, s.replicas.changed, s.replicas.moved = s, background.NewSignal(), background.NewSignal()
	s.canary.server, s.canary.restarted = s, background.NewSignal()
	s.placement.running = make(chan struct{}, 1)
	config := send.Config{
		Settings: p.Settings, Address: node.Address, Unreachable: s.Unreachable, Silent: s.silent,
		CacheOf: p.CacheOf, AbsentKey: p.AbsentKey, Router: p,
		LongestWrite: 2 * p.Redis.ConnWriteTimeout,  // about as long as rueidis takes to give up a shared connection
		SharedOnly:   p.Redis.BlockingPoolSize != 0, // the user's blocking commands may take all connections of a bounded pool
	}
	configure(s, &config)
	s.Send = send.New(config)
	return s
}

// newPrimary makes a server that is not open yet. Its address is fixed if a cluster or sentinels have named it. Otherwise it is a name that may move.
func (p *Pool) newPrimary(node tracking.Node, fixed bool) *Server {
	return p.newServer(node, func(s *Server, config *send.Config) {
		options := conn.Options{Redis: p.serverOption(node.Address), Timeout: p.RemoteTimeout, Doubt: s.Tracking.doubt, Fixed: fixed, Verify: s.verifyAddress}
		options.Moved = func() { p.protocol.moved(s) }
		s.pinned, s.invalid = conn.New(options)
		if s.invalid == nil {
			config.Pinned, config.Redis = s.pinned, s.pinned.FailFast()
		}
	})
}

// verifyAddress returns an error if another deployment has got the address of a cluster node that is in use.
func (s *Server) verifyAddress(ctx context.Context) error {
	if s.Node.ID == "" || s.Tracking.source() == nil && !s.Degraded() {
		return nil // outside a cluster, or not open: opening verifies the node's ID
	}
	return s.pool.primaries.checkMember(ctx, s.Node.Address)
}

// open makes a data connection and the source of invalidations. A failure leaves only the shard.
func (s *Server) open(ctx context.Context) error {
	if s.invalid != nil {
		return fmt.Errorf("nearcache: Options.Redis: %w", s.invalid)
	}
	return s.pool.protocol.open(ctx, s)
}

// start starts the background work of an open primary. That work may need the other servers.
func (s *Server) start() {
	s.loops.Start(s.reconnectLoop)
	if s.pool.Canary > 0 {
		s.loops.Start(s.canary.run)
	}
	if s.pool.Degrade {
		s.loops.Start(s.Tracking.recoveryLoop)
	}
	if s.pool.readsReplicas() || s.MayFollowReplica() {
		s.loops.Start(s.replicas.selectLoop)
	}
	if s.MayFollowReplica() {
		s.loops.Start(s.replicas.fallbackLoop)
	}
}

// reconnectLoop notices without traffic that the server is reachable again, that a refusal has ended, or that its name has moved.
func (s *Server) reconnectLoop(ctx context.Context) {
	for background.Pause(ctx, retryInterval) == nil {
		s.Send.RecheckRefusals(ctx)
		if r := s.Replica(); r != nil {
			r.Send.RecheckRefusals(ctx)
		}
		s.pool.protocol.check(ctx, s)
		failure := s.pinned.DialFailure()
		if failure == nil && !s.Unreachable() {
			s.Send.Refusals.Record(ctx, send.Connections, "", nil)
			s.Send.Circuit.Close() // any dial may have ended the failure, even that of a refused tracking connection
			if !s.redialsName() {
				continue
			}
		} else {
			s.Send.Refusals.Record(ctx, send.Connections, "", failure)
		}
		attempt, cancel := context.WithTimeout(ctx, max(s.pool.RemoteTimeout, s.pool.dialTimeout()))
		if s.pinned.Check(attempt) == nil && s.pinned.DialFailure() == nil {
			s.Send.Circuit.Close()
		}
		cancel()
	}
}

// redialsName reports whether ClientOption.ConnLifetime makes the connections follow a name. Only a command replaces an expired
// connection, so a node that only hits must send one.
func (s *Server) redialsName() bool {
	return s.pool.Redis.ConnLifetime > 0 && s.Node.ID == "" && s.pool.Redis.Sentinel.MasterSet == ""
}

// suspend stops L1 from serving anything of the server and its replicas. A replica that opens later finds the pool closed, or the server without keys.
func (s *Server) suspend() {
	s.Shard.Suspend()
	s.replicas.suspend()
}

// close suspends first, so that nothing is stored after its protection has ended.
func (s *Server) close(ctx context.Context) error {
	s.suspend()
	err := errors.Join(s.loops.Stop(ctx), s.Tracking.close(ctx))
	s.pinned.CloseWithin(ctx)
	s.Send.Close()
	s.Shard.Close()
	return err
}

// Mode returns what keeps the server's shard coherent.
func (s *Server) Mode() Mode { return s.mode.load() }

// Degraded reports whether the server pushes no invalidations. Its shard then has no staleness bound.
func (s *Server) Degraded() bool { return s.Mode() != ByTracking }

// Pushes reports whether a live tracking connection reports every change of the server's keys.
func (s *Server) Pushes() bool {
	source := s.pool.Capabilities()
	return source.SeesOtherWriters && source.PushesUnreadKeys && !s.Degraded() && s.Shard.Live()
}

// ShownMode returns the mode that users see.
func (s *Server) ShownMode() Mode { return s.pool.protocol.shownMode(s) }

// Outage returns why and since when the server does not answer, if its source does not show that.
func (s *Server) Outage() (since time.Time, why error) { return s.pool.protocol.outage(s) }

// Unreachable reports whether the server is known not to answer.
func (s *Server) Unreachable() bool { return s.pool.protocol.unreachable(s) }

// silent reports whether the server has answered no heartbeat or check that was sent within RemoteTimeout.
// A command that has timed out has then not merely been slow.
func (s *Server) silent() bool {
	answered, interval := s.Tracking.Status().Answered, s.pool.Heartbeat
	if checked := s.checked.Load(); checked != nil {
		answered, interval = *checked, retryInterval
	}
	return !answered.IsZero() && interval < s.pool.RemoteTimeout && time.Since(answered) >= s.pool.RemoteTimeout
}

// Healthy reports whether the server is a tracked primary that has lately answered and refused nothing.
func (s *Server) Healthy() bool {
	return s.Primary == nil && !s.Degraded() && !s.Unreachable() && s.Send.Healthy()
}

// AnswersReads reports whether the server answered the last reads. A live tracking connection outweighs an open circuit.
func (s *Server) AnswersReads() bool {
	return s.pinned.DialFailure() == nil && (!s.Send.Circuit.IsOpen() || !s.Unreachable()) &&
		!slices.ContainsFunc(s.Send.Refusals.Active(), func(r send.Refusal) bool { return r.What == send.Reads.String() })
}

// RunID returns the server's run ID, or "" if it is unknown.
func (s *Server) RunID() string {
	if s.pinned == nil {
		return ""
	}
	return s.pinned.RunID()
}

// A Process tells a server from one that has taken its place, for example after an upgrade.
type Process struct {
	runID      string
	connection tracking.Server // only without a run ID
}

// Process identifies the server's process.
func (s *Server) Process() Process {
	if id := s.RunID(); id != "" {
		return Process{runID: id}
	}
	return Process{connection: s.Tracking.Status().Server}
}

// ShardFor returns the shard under which L1 may keep a reply about a key, or nil. direct means that the reply was not redirected.
//
// The server must still own the key. After a move, an older token has ended with its epoch, and a newer one is refused here: see primaries.route.
func (s *Server) ShardFor(key string, direct bool) *localcache.Shard {
	if owner := s.pool.Of("", key); !direct || owner != s && owner.Replica() != s || !owner.claims("", key) {
		return nil
	}
	return s.Shard
}

// claims reports whether L1 may keep a primary's reply about the key prefix+key.
func (s *Server) claims(prefix, key string) bool {
	return s.Node.ID == "" || s.pool.protocol.claims(s, prefix, key)
}

// slots returns the slots that the server's source of invalidations has reported, or nil.
func (s *Server) slots() *topology.SlotSet {
	if r := s.replicas.followed.Load(); r != nil {
		return r.slots.Load()
	}
	return s.Tracking.slots.Load()
}

// Replica returns the replica that reads may go to, or nil.
func (s *Server) Replica() *Server {
	if r := s.replicas.reading.Load(); r != nil {
		return r.server
	}
	return nil
}

// MayFollowReplica reports whether a replica should push in place of this server.
func (s *Server) MayFollowReplica() bool { return s.pool.FollowReplicas && s.pinned != nil }

// FollowedReplica returns the address of the replica that pushes in place of this server, or "".
func (s *Server) FollowedReplica() string {
	if r := s.replicas.followed.Load(); r != nil {
		return r.server.Node.Address
	}
	return ""
}

// ReplicaRejection says why the last replica was rejected as differing from this server, or returns "".
func (s *Server) ReplicaRejection() string {
	if err := s.replicas.checks.Last(); err != nil && len(s.replicas.known()) > 0 {
		return err.Error()
	}
	return ""
}

// CanaryLag returns the canary's latest measurement, or 0.
func (s *Server) CanaryLag() time.Duration { return time.Duration(s.canary.lag.Load()) }

// FenceForRead fences this server within RemoteTimeout. After a failure the read can ask Redis: see Fenced.
func (s *Server) FenceForRead(ctx context.Context) error {
	return s.fenceWithin(ctx, s.pool.RemoteTimeout)
}

func (s *Server) fenceWithin(ctx context.Context, timeout time.Duration) error {
	since := replica.NextTick()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.pool.timeFence(ctx, func() error {
		_, err := s.fence(ctx, since)
		return err
	})
}

// fence returns once L1 has applied every write acknowledged before since, and so has the replica that is read. It returns that replica.
func (s *Server) fence(ctx context.Context, since localcache.Instant) (r *replicaState, err error) {
	if err = s.Tracking.fence(ctx); err != nil {
		return nil, err
	}
	if r = s.replicas.reading.Load(); r != nil {
		err = r.fence(ctx, since)
	}
	return r, err
}

// LastFence returns an instant that is not before the start of the last Pool.Fence. A session's request goes on if that fails.
func (s *Server) LastFence() localcache.Instant { return s.replicas.floor.Load() }

// Fenced reports whether a fence has covered the primary. If only the replica is behind, the read goes to the primary.
// A tracking connection that is down because its replica was behind has covered nothing.
func Fenced(err error) bool {
	return err == nil || errors.Is(err, replica.ErrBehind) && !errors.Is(err, tracking.ErrLinkDown)
}

// TrackedSince reports whether every write since an instant has been pushed, except those within the bound.
func (s *Server) TrackedSince(since localcache.Instant, bound time.Duration) bool {
	status := s.Tracking.Status()
	uptime := time.Since(status.Since)
	now := localcache.Now()
	return status.Live && s.Pushes() && now.Sub(since) < uptime && s.Shard.AsOf() >= now.Add(-bound)
}
