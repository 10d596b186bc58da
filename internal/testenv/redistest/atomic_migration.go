package redistest

import (
	"context"
	"fmt"
	"strconv"
)

// MigratesAtomically reports whether the server can move slots without ASK redirections: Redis 8.4 and Valkey 9 can.
func (v Version) MigratesAtomically() bool {
	if v.Valkey {
		return v.AtLeast(9, 0)
	}
	return v.AtLeast(8, 4)
}

// MigrateSlotAtomically is [Cluster.MigrateSlot] by atomic slot migration. It returns when all nodes know the new owner.
func (c *Cluster) MigrateSlotAtomically(ctx context.Context, slot int, to *Server) error {
	from, err := c.HandOver(ctx, slot, to)
	if err != nil {
		return err
	}
	return c.await(ctx, "every node knows the slot's new owner", func(s *Server, view ClusterView) error {
		if owner, _ := view.node(to.id); !owner.owns(slot) {
			return fmt.Errorf("%s does not know that slot %d has left %s", s.Addr(), slot, from.Addr())
		}
		return nil
	})
}

// HandOver starts the atomic migration of a slot, and returns its source once the target owns the slot.
// The source may not know that yet.
func (c *Cluster) HandOver(ctx context.Context, slot int, to *Server) (from *Server, err error) {
	if !to.version.MigratesAtomically() {
		return nil, fmt.Errorf("redistest: %s has no atomic slot migration: set %s to Redis 8.4 or Valkey 9",
			to.version, BinaryVariable)
	}
	from, err = c.Owner(ctx, slot)
	if err != nil || from == to {
		return from, err
	}
	number := strconv.Itoa(slot)
	// Redis runs one migration at a time, and the previous one may still be cleaning up.
	err = awaitTrue(ctx, "the migration starts", func() error {
		if to.version.Valkey {
			return from.tell(ctx, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", number, number, "NODE", to.id)
		}
		return to.tell(ctx, "CLUSTER", "MIGRATION", "IMPORT", number, number)
	})
	if err != nil {
		return nil, err
	}
	return from, to.awaitSelf(ctx, "the target takes the slot", func(self ClusterNode) bool { return self.owns(slot) })
}
