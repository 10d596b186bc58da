package tracking

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// While a cluster slot migrates, a cached not-found result can become stale without a push:
//
//  1. The slot's owner reports that k does not exist, and the node caches that result.
//  2. A migration begins, and a client creates k. New keys are created at the migration's target.
//  3. The owner pushes nothing, and CLUSTER SLOTS does not change.
//
// Only the owner's CLUSTER NODES shows the migration, so heartbeats send that command too if a slotWatcher asks.

// A slotWatcher is nearcache's Handler for a primary of a cluster. SlotsChanged receives the topology and the slots
// that are migrating away from the server: before Live, and after each change. The handler learns of a change before
// the watermark passes it. If the server refuses CLUSTER NODES, no slot counts as migrating.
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

// migrationsRequest reads the slots that are migrating away. It must be sent before CLUSTER SLOTS. Otherwise:
//
//  1. CLUSTER SLOTS lists a migrating slot as the server's own.
//  2. The migration ends.
//  3. CLUSTER NODES shows no migration, so the heartbeat misses that the slot has left.
func (tc *trackingConn) migrationsRequest(migrating *[]int) request {
	command := []string{"CLUSTER", "NODES"}
	return request{step: "CLUSTER NODES", command: command, check: func(value any, err error) error {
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
