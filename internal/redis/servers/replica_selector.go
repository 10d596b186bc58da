package servers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/send"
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
