package servers

import (
	"context"
	"hash/maphash"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/tracking"
)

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
