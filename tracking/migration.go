package tracking

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// While a slot migrates, its new keys are created at the target. The owner pushes nothing for them, and CLUSTER SLOTS
// does not change. Only the owner's CLUSTER NODES shows the migration.

// A slotWatcher is the root package's Handler for a primary of a cluster. It receives the topology and the slots that
// migrate from the server: before Live, and after each change. No confirmed watermark is later than that report.
// If the server refuses CLUSTER NODES, no slot counts as migrating.
type slotWatcher interface {
	SlotsChanged(topology Topology, migrating []int)

	// WantsMigrations is called before each request for the slots. While it returns false, no slot counts as migrating.
	WantsMigrations() bool
}

// watchesMigrations reports whether each request for the slots also asks for the migrations.
func (tc *trackingConn) watchesMigrations() bool {
	watcher, ok := tc.tracker.options.Handler.(slotWatcher)
	return ok && !tc.nodesRefused && watcher.WantsMigrations()
}

// migrationsRequest reads the migrating slots. It must precede the request for the slots, which then shows a migration
// that has ended in between.
func (tc *trackingConn) migrationsRequest(migrating *[]int) request {
	return request{step: "CLUSTER NODES", command: []string{"CLUSTER", "NODES"}, check: func(value any, err error) error {
		if reply.IsRefusal(err) {
			tc.nodesRefused = true // the next connection tries again
			return nil
		}
		nodes, _ := value.(string)
		*migrating = migratingSlots(nodes)
		return err
	}}
}

// migratingSlots finds the fields "[slot->-target]" in a reply of CLUSTER NODES. A server lists only its own.
func migratingSlots(nodes string) (slots []int) {
	for field := range strings.FieldsSeq(nodes) {
		number, _, migrates := strings.Cut(strings.TrimPrefix(field, "["), "->-")
		if !migrates {
			continue
		}
		slot, err := strconv.Atoi(number)
		if err == nil && 0 <= slot && slot < Slots {
			slots = append(slots, slot)
		}
	}
	return slots
}

// refreshSlots asks for the slots and their migrations in one round trip, and reports what has changed.
func (tc *trackingConn) refreshSlots(ctx context.Context) (err error) {
	var topology Topology
	var migrating []int
	if tc.watchesMigrations() {
		err = tc.sendBoth(ctx, tc.migrationsRequest(&migrating), tc.slotsRequest(&topology))
	} else {
		err = tc.send(ctx, tc.slotsRequest(&topology))
	}
	if err != nil {
		return err
	}
	moved := !topology.Equal(tc.topology)
	if !moved && slices.Equal(migrating, tc.migrating) {
		return nil
	}
	tc.topology, tc.migrating = topology, migrating
	tc.deliver(func(Handler) {
		tc.reportSlots()
		if moved {
			tc.tracker.options.Topology(topology)
		}
	})
	return nil
}

// reportSlots calls the slotWatcher, if there is one. The caller holds tracker.delivery.
func (tc *trackingConn) reportSlots() {
	if watcher, ok := tc.tracker.options.Handler.(slotWatcher); ok {
		watcher.SlotsChanged(tc.topology, tc.migrating)
	}
}
