package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// The faults of this file take a replica away from its primary, while it goes on answering its followers. The primary
// and the other replica stay healthy, so L1 must recover before that replica returns.

// switchLimit is how long a node may take to return to the replica that it prefers. It skips a failed one for 10 s.
const switchLimit = 20 * time.Second

// A dialHook runs before a node dials a server. Its error fails the dial.
type dialHook func(node int, server *redistest.Server) error

// stallDuringSwitch stalls a replica just as a node leaves it for the other one.
func (d replicasDeployment) stallDuringSwitch(ctx context.Context, f *topologyFleet) error {
	stalled, err := d.duringSwitch(ctx, f, func(replica *redistest.Server) error {
		return errors.Join(
			rig.Do(ctx, replica, "CONFIG", "SET", "masterauth", "wrong"), // the sentinels would undo a REPLICAOF
			rig.Do(ctx, replica, "CLIENT", "KILL", "TYPE", "MASTER"))
	})
	if err != nil {
		return err
	}
	if err := f.awaitL1DespiteHarm(ctx); err != nil {
		return err
	}
	return errors.Join(rig.Do(ctx, stalled, "CONFIG", "SET", "masterauth", ""), stalled.AwaitInSync(ctx))
}

// moveToAnotherShard gives a replica a primary with other data. In a cluster, the nodes then switch at once. The
// sentinels notice it only later, so half of the moves wait for a switch.
func (d replicasDeployment) moveToAnotherShard(ctx context.Context, f *topologyFleet) error {
	primary, replicas, err := d.replicas(ctx)
	if err != nil {
		return err
	}
	move := func(replica *redistest.Server) error { return replicate(ctx, replica, d.otherShard) }
	moved := replicas[f.pick.rng.IntN(len(replicas))]
	if f.pick.rng.IntN(2) == 0 {
		moved, err = d.duringSwitch(ctx, f, move)
	} else {
		err = move(moved)
	}
	if err != nil {
		return err
	}
	if err := f.awaitL1DespiteHarm(ctx); err != nil {
		return err
	}
	return errors.Join(replicate(ctx, moved, primary), moved.AwaitInSync(ctx))
}

// awaitL1DespiteHarm is awaitL1, once no watermark from before the harm satisfies a read.
func (f *topologyFleet) awaitL1DespiteHarm(ctx context.Context) error {
	time.Sleep(slices.Max(topologyBounds))
	return f.awaitL1(ctx)
}

func replicate(ctx context.Context, replica, primary *redistest.Server) error {
	host, port, err := net.SplitHostPort(primary.Addr())
	if err != nil {
		return err
	}
	return rig.Do(ctx, replica, "REPLICAOF", host, port)
}

// duringSwitch makes a node switch from one replica to the other, and harms the first at that moment. It returns the
// harmed replica.
func (d replicasDeployment) duringSwitch(
	ctx context.Context, f *topologyFleet, harm func(*redistest.Server) error,
) (*redistest.Server, error) {
	_, replicas, err := d.replicas(ctx)
	if err != nil {
		return nil, err
	}
	from, to := replicas[0], replicas[1]
	if f.nodes[0].follows(from) { // the node probably prefers that replica, and so will return to it
		from, to = to, from
	}
	for ; ctx.Err() == nil; from, to = to, from {
		if switched, err := d.trySwitch(ctx, f, from, to, harm); switched || err != nil {
			return from, err
		}
	}
	return nil, fmt.Errorf("no node has switched replicas: %w", ctx.Err())
}

// trySwitch keeps the nodes away from the replica to, until one of them dials it while following from. No node does
// that if all prefer from.
func (d replicasDeployment) trySwitch(
	ctx context.Context, f *topologyFleet, from, to *redistest.Server, harm func(*redistest.Server) error,
) (switched bool, err error) {
	var once sync.Once
	harmed := make(chan error, 1)
	d.onDial.Store(new(dialHook(func(node int, server *redistest.Server) error {
		if server != to || node == replicaReader {
			return nil
		}
		if !f.nodes[node].follows(from) {
			return errors.New("chaos: the replica is away")
		}
		once.Do(func() {
			f.journal.note("node %d switches replicas", node)
			harmed <- harm(from)
		})
		return nil
	})))
	defer d.onDial.Store(nil)
	if err = rig.KillClients(ctx, to, "t"); err == nil {
		select {
		case err = <-harmed:
			return true, err
		case <-time.After(switchLimit):
		}
	}
	once.Do(func() { close(harmed) }) // either no harm follows, or it has ended by now
	harmErr, switched := <-harmed
	return switched, errors.Join(err, harmErr)
}

func (n *topologyNode) follows(replica *redistest.Server) bool {
	return n.client.Stats().Link.Follows == replica.Addr()
}
