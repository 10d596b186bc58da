//go:build full

package redistest

import (
	"context"
	"testing"
)

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 5*clusterTimeout)
	t.Cleanup(cancel)
	return ctx
}

func TestClusterMovesSlotsAndFailsOver(t *testing.T) {
	t.Parallel()
	ctx := within(t)
	c := StartCluster(t, ClusterConfig{DetectsFailures: true})
	if nodes := c.Nodes(); len(nodes) != 6 {
		t.Fatalf("%d nodes", len(nodes))
	}
	primaries, err := c.Primaries(ctx)
	check(t, err)
	if len(primaries) != 3 {
		t.Fatalf("%d primaries", len(primaries))
	}

	slot, err := c.Slot(ctx, "k")
	check(t, err)
	from, err := c.Owner(ctx, slot)
	check(t, err)
	from.Do(t, "SET", "k", "v")
	to := primaries[0]
	if to == from {
		to = primaries[1]
	}
	check(t, c.MigrateSlot(ctx, slot, to))
	if got, err := to.Command(ctx, "GET", "k").ToString(); err != nil || got != "v" {
		t.Errorf("after the migration: %q, %v", got, err)
	}
	check(t, c.AwaitStable(ctx))
	check(t, c.StealSlot(ctx, slot, from))
	check(t, c.AwaitStable(ctx))
	if reply := from.Do(t, "GET", "k"); !reply.IsNil() {
		t.Errorf("the slot came back with its keys: %v", reply)
	}

	replica, err := c.ReplicaOf(ctx, from)
	check(t, err)
	check(t, c.Failover(ctx, replica, ""))
	check(t, c.AwaitStable(ctx))
	replica.Kill()
	check(t, c.AwaitPromotion(ctx, from))
	check(t, replica.Restart(ctx))
	check(t, c.AwaitStable(ctx))

	added, err := c.AddPrimary(ctx)
	check(t, err)
	check(t, c.MigrateSlot(ctx, slot, added))
	check(t, c.MigrateSlot(ctx, slot, from))
	check(t, c.Remove(ctx, added))
	check(t, c.AwaitStable(ctx))
}

func TestSentinelFailsOver(t *testing.T) {
	t.Parallel()
	ctx := within(t)
	s := StartSentinel(t, SentinelConfig{})
	old, err := s.Primary(ctx)
	check(t, err)
	if old != s.Servers[0] {
		t.Errorf("the primary is %s", old.Addr())
	}
	check(t, s.Failover(ctx))
	check(t, s.AwaitStable(ctx))
	now, err := s.Primary(ctx)
	check(t, err)
	if now == old {
		t.Error("the failover changed nothing")
	}
}

func TestSentinelReplacesADeadPrimary(t *testing.T) {
	t.Parallel()
	s := StartSentinel(t, SentinelConfig{DetectsFailures: true})
	s.Servers[0].Kill()
	check(t, s.AwaitPrimaryOtherThan(within(t), s.Servers[0]))
}
