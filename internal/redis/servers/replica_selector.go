package servers

import (
	"context"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A replicaSelector chooses, opens and closes the replicas of one primary. follow.go switches the source of invalidations between them and the primary.
type replicaSelector struct {
	primary *Server
	nodes   atomic.Pointer[[]tracking.Node] // of the topology; one goroutine at a time sets them
	changed background.Signal               // the nodes have changed
	checks  replica.Checks

	// With ReadNodeSelector.
	reading   atomic.Pointer[replicaState]
	positions replica.Positions
	floor     replica.Floor // keeps a new replica from being further behind than an earlier one

	// With FollowReplicas.
	candidate   atomic.Pointer[replicaState] // is followed as soon as it keeps up
	followed    atomic.Pointer[replicaState] // nil while the primary pushes
	needPrimary atomic.Bool                  // the next source must be the primary
	moved       background.Signal            // wakes fallbackLoop
}

func (rs *replicaSelector) set(nodes []tracking.Node) {
	if !slices.Equal(rs.known(), nodes) {
		rs.nodes.Store(&nodes)
		rs.changed.Give()
	}
}

func (rs *replicaSelector) known() []tracking.Node {
	if nodes := rs.nodes.Load(); nodes != nil {
		return *nodes
	}
	return nil
}

func (rs *replicaSelector) suspend() {
	for _, r := range []*replicaState{rs.reading.Load(), rs.candidate.Load(), rs.followed.Load()} {
		if r != nil {
			r.suspend(errDropped)
		}
	}
}

func (rs *replicaSelector) onPrimaryPosition(asOf time.Time, at tracking.Position) {
	rs.positions.Record(localcache.At(asOf), at, rs.primary.pool.MaxStaleness)
	if r := rs.reading.Load(); r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.advanceByOffset()
	}
}

// reselectInterval is how long the choice of the primary stands, and how long a failed replica is skipped.
const reselectInterval = 10 * time.Second

// A selection is the state of selectLoop.
type selection struct {
	*replicaSelector
	current, previous *replicaState           // previous stays followed until current is
	lastUsable        time.Time               // of current
	unusable          int                     // replicas in a row
	failed            []string                // the addresses to skip
	failedUntil       time.Time               // failed is cleared afterwards, once a replica is usable; or when no other is chosen
	restUntil         time.Time               // no replica is chosen before
	zones             map[string]string       // by address
	logged            map[string]errs.Repeats // by address
}

// selectLoop keeps the chosen replica open while it is in the topology and usable. It skips failed replicas while there are others.
func (rs *replicaSelector) selectLoop(ctx context.Context) {
	s := selection{replicaSelector: rs, lastUsable: time.Now(), zones: make(map[string]string), logged: make(map[string]errs.Repeats)}
	defer func() { rs.close(s.previous); rs.close(s.current) }()
	tick := time.NewTicker(retryInterval)
	defer tick.Stop()
	for {
		nodes := rs.known()
		s.review(nodes)
		if (s.current == nil || s.previous == nil && s.prefersOther(nodes)) && !time.Now().Before(s.restUntil) {
			s.openNext(ctx, nodes)
		}
		select {
		case <-tick.C:
		case <-rs.changed:
			s.restUntil, s.failed = time.Time{}, nil
		case <-ctx.Done():
			return
		}
	}
}

// review closes replicas that are no longer wanted. One that is only followed may be missing from the topology after a failover, and stays while it is usable.
func (s *selection) review(nodes []tracking.Node) {
	p, follows := s.primary.pool, s.primary.MayFollowReplica()
	grace := p.RemoteTimeout + 4*p.Heartbeat
	if follows {
		grace += 3 * replica.LeaseTTL // there may be no heartbeat writer yet
	}
	if s.previous != nil && !s.previous.isFollowed() {
		s.close(s.previous)
		s.previous = nil
	}
	switch {
	case s.current == nil:
	case !slices.Contains(nodes, s.current.server.Node) && (p.readsReplicas() || !s.current.usable()):
		s.closeCurrent()
	case s.current.usable():
		if s.lastUsable, s.unusable = time.Now(), 0; s.lastUsable.After(s.failedUntil) {
			s.failed = nil // one of them may be the preferred one
		}
	case time.Since(s.lastUsable) <= grace:
	case len(nodes) > 1:
		s.skip(s.current.server.Node)
		s.closeCurrent()
		if s.unusable++; follows && s.unusable >= len(nodes) {
			s.restUntil, s.unusable = time.Now().Add(reselectInterval), 0 // otherwise the fleet would cycle through the replicas
		}
	default:
		s.fallBackToPrimary(s.current, replica.ErrBehind)
	}
}

func (s *selection) skip(node tracking.Node) {
	if s.failedUntil = time.Now().Add(reselectInterval); !slices.Contains(s.failed, node.Address) {
		s.failed = append(s.failed, node.Address)
	}
}

func (s *selection) withoutFailed(nodes []tracking.Node) []tracking.Node {
	return lists.Filter(nodes, func(node tracking.Node) bool { return !slices.Contains(s.failed, node.Address) })
}

func (s *selection) closeCurrent() {
	s.close(s.current)
	s.current, s.previous, s.lastUsable = s.previous, nil, time.Now()
	s.nominate(s.current)
}

// prefersOther reports whether another replica ranks higher for this node. A ReadNodeSelector is asked only once.
func (s *selection) prefersOther(nodes []tracking.Node) bool {
	nodes = s.withoutFailed(nodes)
	return s.primary.MayFollowReplica() && !s.primary.pool.readsReplicas() && len(nodes) > 0 && s.preferred(nodes) != s.current.server.Node
}

// preferred spreads nodes over replicas by rendezvous hashing. A new replica gets its share, and no other node moves.
func (s *selection) preferred(nodes []tracking.Node) (best tracking.Node) {
	var highest uint64
	for _, node := range nodes {
		if rank := maphash.String(s.primary.pool.seed, node.Address); rank >= highest {
			best, highest = node, rank
		}
	}
	return best
}

func (s *selection) openNext(ctx context.Context, nodes []tracking.Node) {
	node, ok := s.choose(ctx, nodes)
	if !ok {
		if s.failed == nil {
			s.restUntil = time.Now().Add(reselectInterval)
		}
		s.failed = nil
		return
	}
	next, err := s.open(ctx, node)
	logged := s.logged[node.Address]
	s.primary.pool.warnOnce(ctx, &logged, "nearcache: a replica cannot be used, and another server is; will try again", node.Address, err)
	if s.logged[node.Address] = logged; err != nil {
		s.skip(node)
		return
	}
	s.previous, s.current, s.lastUsable = s.current, next, time.Now()
	s.nominate(next)
	if s.primary.pool.readsReplicas() {
		s.reading.Store(next)
	}
}

// choose asks the ReadNodeSelector, if there is one. ok is false if the primary is chosen.
func (s *selection) choose(ctx context.Context, nodes []tracking.Node) (node tracking.Node, ok bool) {
	if len(nodes) > 1 {
		nodes = s.withoutFailed(nodes)
	}
	p, candidates := s.primary.pool, append([]tracking.Node{s.primary.Node}, nodes...)
	if len(candidates) == 1 || !p.readsReplicas() {
		return s.preferred(candidates[1:]), len(candidates) > 1
	}
	infos := make([]rueidis.NodeInfo, len(candidates))
	for i, candidate := range candidates {
		if infos[i].Addr = candidate.Address; p.Redis.EnableReplicaAZInfo {
			infos[i].AZ = s.zoneOf(ctx, candidate.Address)
		}
	}
	slot, i := 0, 0
	if slots := p.routing.Load().slots; slots != nil {
		slot = max(0, slices.Index(slots[:], s.primary))
	}
	if ending := usercode.Run(func() { i = p.Redis.ReadNodeSelector(uint16(slot), infos) }); ending != nil { //nolint:gosec // slots fit
		p.Warn(ctx, "nearcache: Redis.ReadNodeSelector failed, and the primary is read; will ask it again", ending)
	}
	if i <= 0 || i >= len(candidates) {
		return node, false
	}
	return candidates[i], true
}

// zoneOf returns a server's availability zone, or "". It asks each server until that has answered once.
func (s *selection) zoneOf(ctx context.Context, address string) string {
	if zone, known := s.zones[address]; known {
		return zone
	}
	redis, err := conn.NewClient(s.primary.pool.serverOption(address))
	if err != nil {
		return ""
	}
	defer redis.Close()
	ctx, cancel := context.WithTimeout(ctx, s.primary.pool.RemoteTimeout)
	defer cancel()
	if info, err := redis.Do(ctx, redis.B().Info().Section("server").Build()).ToString(); err == nil {
		s.zones[address] = reply.Info(info).Field("availability_zone")
	}
	return s.zones[address]
}

// nominate makes a replica, or nil, the candidate.
func (rs *replicaSelector) nominate(r *replicaState) {
	rs.primary.pool.prefixes.changing.Lock()
	defer rs.primary.pool.prefixes.changing.Unlock()
	if r != nil {
		r.server.Tracking.retrack()
	}
	rs.candidate.Store(r)
}

// open connects to a replica. One that is read is probed. For one that is only followed, the heartbeats are the proof.
func (rs *replicaSelector) open(ctx context.Context, node tracking.Node) (_ *replicaState, err error) {
	primary, p := rs.primary, rs.primary.pool
	r := &replicaState{primary: primary}
	r.server = p.newServer(node, func(s *Server, config *send.Config) { s.Primary, config.Replica = primary, true })
	options := r.server.Tracking.options(p.serverOption(node.Address), r)
	if p.readsReplicas() {
		data := conn.Options{Redis: options.Redis, Timeout: p.RemoteTimeout, Doubt: r.server.Tracking.doubt, Fixed: true, Replica: true}
		if r.pinned, err = conn.New(data); err != nil {
			r.server.Shard.Close()
			return nil, err
		}
		r.server.Send.Redis = &replica.Client{Client: r.pinned.Client(), Delivered: &r.delivered, Cluster: p.Slotted()}
		options.Redis, options.Position = r.pinned.TrackingOption(), r.onPosition
	}
	if primary.MayFollowReplica() {
		options.Redis = conn.ReportRunID(options.Redis, r.clock.Reset)
	}
	if r.tracker, err = tracking.Open(ctx, options); err != nil {
		r.pinned.Close()
		r.server.Shard.Close()
		return nil, err
	}
	r.server.Tracking.SetSource(r.tracker)
	if primary.MayFollowReplica() {
		writer := &replica.Writer{Follower: r, Clock: &r.clock, Replica: node.Address, Primary: primary.Node, Conn: primary.pinned, Timeout: p.trackingTimeout()}
		r.server.loops.Start(writer.Run)
	}
	if !p.readsReplicas() {
		return r, nil
	}
	limited, cancel := context.WithTimeout(ctx, p.dialTimeout()+p.RemoteTimeout)
	defer cancel()
	if err = r.pinned.Reach(limited); err == nil {
		err = r.server.Tracking.probe(ctx)
	}
	if err != nil {
		rs.close(r)
		return nil, p.Secrets.Redact(err)
	}
	return r, nil
}

// close suspends a replica before it closes the connections, so that no flush is missed. Requests in flight fail.
func (rs *replicaSelector) close(r *replicaState) {
	if r == nil {
		return
	}
	r.suspend(errDropped)
	rs.candidate.CompareAndSwap(r, nil)
	rs.reading.CompareAndSwap(r, nil)
	ctx, cancel := context.WithTimeout(context.Background(), rs.primary.pool.RemoteTimeout)
	defer cancel()
	_ = r.server.loops.Stop(ctx)
	_ = r.tracker.Close(ctx)
	r.server.Send.Close()
	r.suspend(errDropped) // the tracker may have reconnected meanwhile
	r.server.Shard.Close()
}
