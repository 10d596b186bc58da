package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// keyTracking names the option of a run that has nearcache.RequireKeyTracking.
const keyTracking = "RequireKeyTracking"

// policyOf returns the policy that the flag -option chooses for a topology.
func policyOf(option, topology string) (nearcache.TrackingPolicy, error) {
	switch {
	case option == "":
		return nearcache.RequireTracking, nil
	case option != keyTracking:
		return 0, fmt.Errorf("chaos: -option is %q: it must be %s or empty", option, keyTracking)
	case !slices.Contains([]string{single, named, clustered, watched}, topology):
		return 0, fmt.Errorf("chaos: -topology is %q: with %s it must be single, name, cluster or sentinel", topology, option)
	}
	return nearcache.RequireKeyTracking, nil
}

// requireHits fails a run in which a node with RequireKeyTracking was right only because it never used L1.
func requireHits(nodes []*node) (err error) {
	for _, n := range nodes {
		if n.Tracking == nearcache.RequireKeyTracking && n.client.Stats().Caches[classNames[plain]].LocalHits == 0 {
			err = errors.Join(err, fmt.Errorf("chaos: L1 answered no read of node %d, so the run shows nothing", n.ID))
		}
	}
	return err
}

// Values of tracking-table-max-keys. Redis invalidates random keys beyond the limit.
const (
	smallTrackingTable = "100"
	usualTrackingTable = "1000000"
)

func limitTrackingTables(ctx context.Context, servers []*redistest.Server, keys string) (err error) {
	for _, s := range servers {
		err = errors.Join(err, rig.Do(ctx, s, "CONFIG", "SET", "tracking-table-max-keys", keys))
	}
	return err
}

func fillTrackingTable(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
	heal := func(ctx context.Context) error { return limitTrackingTables(ctx, f.servers, usualTrackingTable) }
	return heal, limitTrackingTables(ctx, f.servers, smallTrackingTable)
}

// faults are those of the deployment, and those of the nodes' policy.
func (f *topologyFleet) faults() []topologyFault {
	if f.tracking != nearcache.RequireKeyTracking {
		return f.deployment.faults()
	}
	fill := func(ctx context.Context, f *topologyFleet) error {
		err := limitTrackingTables(ctx, f.servers(), smallTrackingTable)
		time.Sleep(time.Second)
		return errors.Join(err, limitTrackingTables(ctx, f.servers(), usualTrackingTable))
	}
	return append(f.deployment.faults(), topologyFault{"tracking table full", fill})
}
