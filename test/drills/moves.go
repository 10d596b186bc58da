package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has the events in which keys change hands.

// sentinelFailover ends when the sentinels name the new primary. They demote the old one some seconds later.
func sentinelFailover(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(*redistest.Server) error {
		d.strike()
		return d.sentinel.Failover(ctx)
	})
}

// forbidSentinelEvents gives the typed clients a user who must poll the sentinels. The plain clients cannot work that way.
func forbidSentinelEvents(ctx context.Context, d *drill) error {
	for _, a := range d.actors {
		a.tap.polls = a.client.typed()
	}
	return rig.Everywhere(ctx, d.sentinel.Sentinels, "ACL", "SETUSER", pollingUser, "on", ">"+pollingUser, "&*", "+@all", "-subscribe")
}

// sentinelFailoverToTheEnd ends when the old primary is a replica. Clients that get no events may follow only then.
func sentinelFailoverToTheEnd(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		d.strike()
		if err := d.sentinel.Failover(ctx); err != nil {
			return err
		}
		return old.AwaitInSync(ctx)
	})
}

func sentinelCrash(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		old.Kill()
		d.strike()
		return d.sentinel.AwaitPrimaryOtherThan(ctx, old)
	})
}

// replaceSentinels recreates all sentinels at other addresses. The name that clients are configured with follows.
func replaceSentinels(ctx context.Context, d *drill) error {
	primary, err := d.primary(ctx)
	if err != nil {
		return err
	}
	old := slices.Clone(d.sentinel.Sentinels)
	for _, s := range old {
		s.Kill()
	}
	d.strike()
	for i := range old {
		next, err := redistest.RunWatcher(ctx, primary)
		if err != nil {
			return err
		}
		d.adopt(next)
		d.sentinel.Sentinels[i] = next
	}
	d.name.Assign(d.sentinel.Sentinels[0], nil)
	return d.sentinel.AwaitStable(ctx)
}

func replaceSentinelsAndFailOver(ctx context.Context, d *drill) error {
	if err := replaceSentinels(ctx, d); err != nil {
		return err
	}
	d.hold(ctx, soon)
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		if err := d.sentinel.Failover(ctx); err != nil {
			return err
		}
		old.Kill()
		return nil
	})
}

// reuseSentinelAddress gives the address of a departed sentinel to one of another deployment, which has seen more failovers. Its primary
// has the same name and password, and none of the keys.
func reuseSentinelAddress(ctx context.Context, d *drill) error {
	theirs, err := redistest.Run(ctx, d.config)
	if err != nil {
		return err
	}
	d.adopt(theirs)
	watcher, err := redistest.RunWatcher(ctx, theirs, "sentinel config-epoch "+redistest.SentinelMaster+" 7", "sentinel current-epoch 7")
	if err != nil {
		return err
	}
	d.adopt(watcher)
	departed := d.sentinel.Sentinels[1].Addr()
	if err := replaceSentinels(ctx, d); err != nil {
		return err
	}
	d.hold(ctx, outage)
	d.reroute(departed, watcher)
	d.hold(ctx, soon+time.Second)
	return nil
}

// promote replaces a primary of the cluster by its replica.
func promote(ctx context.Context, d *drill, how func(old, next *redistest.Server) error) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		next, err := d.cluster.ReplicaOf(ctx, old)
		if err != nil {
			return err
		}
		d.strike()
		if err := how(old, next); err != nil {
			return err
		}
		return d.cluster.AwaitStable(ctx)
	})
}

func clusterFailover(ctx context.Context, d *drill) error {
	return promote(ctx, d, func(_, next *redistest.Server) error { return d.cluster.Failover(ctx, next, "") })
}

func clusterCrash(ctx context.Context, d *drill) error {
	return promote(ctx, d, func(old, next *redistest.Server) error {
		old.Kill()
		return d.cluster.AwaitPromotion(ctx, next)
	})
}

// forget takes a node out of the cluster as redis-cli does, which leaves its process running.
func forget(ctx context.Context, d *drill, node *redistest.Server) error {
	d.depart(node)
	return errors.Join(d.everywhere(ctx, "CLUSTER", "FORGET", d.cluster.ID(node)), rig.Do(ctx, node, "CLUSTER", "RESET", "SOFT"))
}

// removeNode replaces a primary by its replica, and then removes it.
func removeNode(ctx context.Context, d *drill) error {
	old, err := d.primary(ctx)
	if err != nil {
		return err
	}
	if err := clusterFailover(ctx, d); err != nil {
		return err
	}
	d.hold(ctx, outage)
	return forget(ctx, d, old)
}

// moveKeys moves the slots of the buses and of some keys. to chooses the new owner of each.
func moveKeys(ctx context.Context, d *drill, pace time.Duration, to func(from *redistest.Server) *redistest.Server) error {
	migrate := d.cluster.MigrateSlot
	if d.event.atomic {
		migrate = d.cluster.MigrateSlotAtomically
	}
	for _, key := range append([]string{shardedChannel, streamsTag, loadedPrefix + d.keyName(0)}, lists.Map([]int{hotKeys, hotKeys + 1, 0, 1, 2}, d.storedKey)...) {
		slot, err := d.cluster.Slot(ctx, key)
		if err != nil {
			return err
		}
		from, err := d.cluster.Owner(ctx, slot)
		if err != nil {
			return err
		}
		time.Sleep(pace)
		if err := migrate(ctx, slot, to(from)); err != nil {
			return fmt.Errorf("drills: moving the slot of %q: %w", key, err)
		}
	}
	return nil
}

func reshard(ctx context.Context, d *drill) error {
	nodes := d.servers()
	d.strike()
	return moveKeys(ctx, d, 300*time.Millisecond, func(from *redistest.Server) *redistest.Server {
		return nodes[(slices.Index(nodes, from)+1)%len(nodes)]
	})
}

func grow(ctx context.Context, d *drill, added func()) error {
	node, err := d.cluster.AddPrimary(ctx)
	if err != nil {
		return err
	}
	d.join(node)
	added()
	return moveKeys(ctx, d, 100*time.Millisecond, func(*redistest.Server) *redistest.Server { return node })
}

func scaleOut(ctx context.Context, d *drill) error { return grow(ctx, d, d.strike) }

func addShard(ctx context.Context, d *drill) error {
	return errors.Join(grow(ctx, d, func() {}), d.cluster.AwaitStable(ctx))
}

// scaleIn drains the shard of addShard, and shuts it down at once.
func scaleIn(ctx context.Context, d *drill) error {
	nodes := d.servers()
	leaving := nodes[len(nodes)-1]
	d.strike()
	if err := moveKeys(ctx, d, 50*time.Millisecond, func(*redistest.Server) *redistest.Server { return nodes[0] }); err != nil {
		return err
	}
	leaving.Kill()
	d.depart(leaving)
	return d.everywhere(ctx, "CLUSTER", "FORGET", d.cluster.ID(leaving))
}

// swapRoles makes the replica behind a name the primary, and the primary its replica.
func swapRoles(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(*redistest.Server) error {
		d.strike()
		return d.name.Failover(ctx, 0)
	})
}

// nameHandover leaves the connections to the demoted server open. It ends well after the failover, so that the first
// hits cannot pass for a recovery.
func nameHandover(ctx context.Context, d *drill) error {
	err := swapRoles(ctx, d)
	d.hold(ctx, soon)
	return err
}

// nameFailover swaps the roles behind a name. As a managed service does, it later cuts the connections to the demoted server.
func nameFailover(ctx context.Context, d *drill) error {
	if err := swapRoles(ctx, d); err != nil {
		return err
	}
	d.hold(ctx, outage)
	_, demoted := d.name.Servers()
	return cut(ctx, "", demoted)
}

// takeOver makes the replica a primary, and moves the name to it.
func takeOver(ctx context.Context, d *drill) error {
	_, next := d.name.Servers()
	err := rig.Do(ctx, next, "REPLICAOF", "NO", "ONE")
	d.name.Move(0)
	return err
}

func nameCrash(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		old.Kill()
		d.hold(ctx, time.Second)
		return takeOver(ctx, d)
	})
}

// moveName moves a name to a copy of the server, while the old one stays a primary. Only a client whose connections expire follows.
func moveName(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(*redistest.Server) error {
		err := takeOver(ctx, d)
		d.hold(ctx, 4*d.event.lifetime)
		return err
	})
}

// changeRing adds the spare server to every ring, and then removes the first, which keeps running.
func changeRing(ctx context.Context, d *drill) error {
	tell := func() {
		for _, a := range d.actors {
			if s := a.subject.Load(); s != nil && !a.closed.Load() {
				s.ring.SetAddrs(d.shards())
			}
		}
	}
	d.join(d.started[len(d.started)-1])
	tell()
	d.hold(ctx, outage)
	d.await(ctx, workLimit, readPace, func() bool {
		return !slices.ContainsFunc(d.inPhase(starting), func(a *actor) bool { return a.subject.Load() == nil })
	})
	d.depart(d.started[0])
	tell()
	return nil
}
