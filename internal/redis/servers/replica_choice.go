package servers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/tracking"
)

// A replicaSet is the replicas that the topology has for a primary.
type replicaSet struct {
	nodes   atomic.Pointer[[]tracking.Node] // one goroutine at a time sets it
	changed background.Signal
}

func (r *replicaSet) set(nodes []tracking.Node) {
	if !slices.Equal(r.get(), nodes) {
		r.nodes.Store(&nodes)
		r.changed.Give()
	}
}

func (r *replicaSet) get() []tracking.Node {
	if nodes := r.nodes.Load(); nodes != nil {
		return *nodes
	}
	return nil
}

// replicaRest is how long a selector that has chosen the primary rests before it is asked again.
const replicaRest = 10 * time.Second

// keepReplica opens the replica that is chosen, and keeps it while the topology has it and it is of use. A replica that cannot be used is passed over while
// there are others. One that is only followed may be missing for a moment after a failover, and is kept until another takes its place. A selector that has
// chosen the primary is asked again after replicaRest, or when the replicas change.
func (s *Server) keepReplica(ctx context.Context) {
	var current, previous *Server // previous tells what changes until current does
	defer func() { s.drop(previous); s.drop(current) }()
	zones := make(map[string]string)
	failed := ""
	reported := make(map[string]string) // by address
	useless := 0                        // replicas in a row
	var rest time.Time                  // until when the primary is read, as the selector has chosen
	var forgiven time.Time              // when a replica that failed is tried again
	useful := time.Now()
	patience := s.pool.RemoteTimeout + 4*s.pool.Heartbeat
	if s.mayFollow() {
		patience += 3 * beatLife // there may be no beats yet
	}
	leave := func() {
		s.drop(current)
		current, previous, useful = previous, nil, time.Now()
		s.nominate(current)
	}
	tick := time.NewTicker(unrest)
	defer tick.Stop()
	for {
		nodes := s.replicas.get()
		if failed == "" {
			forgiven = time.Now().Add(replicaRest)
		} else if s.mayFollow() && time.Now().After(forgiven) {
			failed = "" // it may be the nearest
		}
		if previous != nil && s.follows.Load() != previous {
			s.drop(previous)
			previous = nil
		}
		switch {
		case current == nil:
		case !slices.Contains(nodes, current.Node) && (s.pool.readsReplicas() || !s.ofUse(current)):
			leave()
		case s.ofUse(current):
			useful, useless = time.Now(), 0
		case time.Since(useful) > patience && len(nodes) > 1:
			failed = current.Node.Address
			leave()
			if useless++; s.mayFollow() && useless >= len(nodes) {
				rest, useless = time.Now().Add(replicaRest), 0 // the fleet would come and go all the time
			}
		case time.Since(useful) > patience:
			s.goHome(current, ErrBehind)
		}
		if (current == nil || previous == nil && s.prefersOther(current, nodes, failed)) && !time.Now().Before(rest) {
			node, ok := s.choose(ctx, nodes, zones, failed)
			switch {
			case !ok && failed == "":
				rest = time.Now().Add(replicaRest)
			case !ok:
				failed = ""
			default:
				next, err := s.openReplica(ctx, node)
				last := reported[node.Address]
				s.pool.warnOnce(ctx, &last, "nearcache: a replica cannot be used, and another server is; will try again", node.Address, err)
				reported[node.Address] = last
				if err != nil {
					failed, forgiven = node.Address, time.Now().Add(replicaRest)
					break
				}
				failed, useful = "", time.Now()
				previous, current = current, next
				s.nominate(current)
				if s.pool.readsReplicas() {
					s.Replica.Store(current)
				}
			}
		}
		select {
		case <-tick.C:
		case <-s.replicas.changed:
			rest, forgiven = time.Time{}, time.Time{}
		case <-ctx.Done():
			return
		}
	}
}

// choose asks the selector, if there is one. failed is the address of a replica that could not be used.
func (s *Server) choose(ctx context.Context, replicas []tracking.Node, zones map[string]string, failed string) (node tracking.Node, ok bool) {
	candidates := []tracking.Node{s.Node}
	for _, replica := range replicas {
		if replica.Address != failed || len(replicas) == 1 {
			candidates = append(candidates, replica)
		}
	}
	if len(candidates) == 1 {
		return node, false
	}
	if !s.pool.readsReplicas() {
		return s.nearest(candidates[1:]), true
	}
	infos := make([]rueidis.NodeInfo, len(candidates))
	for i, candidate := range candidates {
		infos[i].Addr = candidate.Address
		if !s.pool.Redis.EnableReplicaAZInfo {
			continue
		}
		zone, known := zones[candidate.Address]
		if !known {
			var err error
			if zone, err = s.pool.zoneOf(ctx, candidate.Address); err == nil {
				zones[candidate.Address] = zone
			}
		}
		infos[i].AZ = zone
	}
	slot := 0
	if slots := s.pool.routing.Load().slots; slots != nil {
		slot = max(0, slices.Index(slots[:], s))
	}
	i := 0
	if ending := usercode.Run(func() { i = s.pool.Redis.ReadNodeSelector(uint16(slot), infos) }); ending != nil { //nolint:gosec // slots fit
		s.pool.Warn(ctx, "nearcache: Redis.ReadNodeSelector failed, and the primary is read; will ask it again", ending)
		return node, false
	}
	if i <= 0 || i >= len(candidates) {
		return node, false
	}
	return candidates[i], true
}

// zoneOf asks a server for its availability zone, which it may not have.
func (p *Pool) zoneOf(ctx context.Context, address string) (string, error) {
	redis, err := rueidis.NewClient(p.optionFor(address))
	if err != nil {
		return "", err
	}
	defer redis.Close()
	ctx, cancel := context.WithTimeout(ctx, p.RemoteTimeout)
	defer cancel()
	info, err := redis.Do(ctx, redis.B().Info().Section("server").Build()).ToString()
	return resp.InfoField(info, "availability_zone"), err
}

func (s *Server) openReplica(ctx context.Context, node tracking.Node) (*Server, error) {
	r := s.pool.newServer(node)
	r.Primary = s
	r.following.delivered.Store(nowhereYet)
	options := r.linkOptions(s.pool.optionFor(node.Address), (*replicaHandler)(r))
	if s.mayFollow() {
		options.Redis = conn.ReportRunID(options.Redis, r.following.beats.begin)
	}
	if s.pool.readsReplicas() {
		options.Position = (*replicaHandler)(r).Position
	}
	tracker, err := tracking.Open(ctx, options)
	if err != nil {
		r.Shard.Close()
		return nil, err
	}
	r.SetLink(tracker)
	if s.mayFollow() {
		r.tending.Start(r.keepPulse)
	}
	if !s.pool.readsReplicas() {
		return r, nil // beats prove that it announces what is written
	}
	r.Redis, err = rueidis.NewClient(s.pool.optionFor(node.Address))
	if err == nil {
		err = r.proveLink(ctx)
	}
	if err != nil {
		s.drop(r)
		return nil, s.pool.Secrets.Redact(err)
	}
	return r, nil
}

// drop ends a replica. First everything that came from it goes out of use, so that no flush is missed. Requests that are still on its connections fail.
func (s *Server) drop(r *Server) {
	if r == nil {
		return
	}
	r.turnAway(errDropped)
	s.candidate.CompareAndSwap(r, nil)
	s.Replica.CompareAndSwap(r, nil)
	ctx, cancel := context.WithTimeout(context.Background(), s.pool.RemoteTimeout)
	defer cancel()
	_ = r.tending.Stop(ctx)
	_ = r.link().Close(ctx)
	if r.Redis != nil {
		r.Redis.Close()
	}
	r.fetches.close()
	r.turnAway(errDropped)
	r.Shard.Close()
}
