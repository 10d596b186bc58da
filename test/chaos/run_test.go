//go:build full

package main

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

// TestRun is a run of the whole program, too short to find much, and long enough to show that everything works.
func TestRun(t *testing.T) {
	f, err := startFleet(t.Context(), single, nearcache.RequireTracking, 1, func(v oracle.Violation) { t.Error(v) })
	if err != nil {
		t.Fatal(err)
	}
	if err := f.run(t.Context(), schedule(single, 1, 5*time.Second)); err != nil {
		t.Error(err)
	}
	if err := f.close(); err != nil {
		t.Error(err)
	}
	t.Log(f.summary(5*time.Second, 1))
	seen := map[oracle.Demand]bool{}
	for _, g := range f.oracle.Groups() {
		if g.Staleness.Reads() > 0 {
			seen[g.Demand] = true
		}
	}
	for demand := oracle.Default; demand <= oracle.Direct; demand++ {
		if !seen[demand] {
			t.Errorf("no %v reads were checked", demand)
		}
	}
	for feature := oracle.Derived; feature <= oracle.MirrorWatch; feature++ {
		if !slices.ContainsFunc(f.oracle.Groups(), func(g *oracle.Group) bool { return g.Feature == feature && g.Staleness.Reads() > 0 }) {
			t.Errorf("no reads of %q were checked", feature)
		}
	}
	if f.injected() == 0 || f.writers.acknowledged.Load() == 0 {
		t.Error("nothing happened")
	}
}

// TestEveryFaultOnABus does each fault of the topology once, for a moment, and audits the nodes.
func TestEveryFaultOnABus(t *testing.T) {
	f, err := startBusFleet(t.Context(), 1, func(v oracle.Violation) { t.Error(v) })
	if err != nil {
		t.Fatal(err)
	}
	var events []event
	for i, kind := range slices.Concat([]string{"refused connections"}, losslessFaults, kinds(onBroker)) {
		events = append(events, event{Kind: kind, Length: 50 * time.Millisecond, Dice: uint64(i) << 30 * 7})
	}
	if err := errors.Join(f.runOnBus(t.Context(), []round{{Length: time.Second, Lanes: [][]event{events}}}), f.close()); err != nil {
		t.Error(err)
	}
}

// TestEveryFault does each fault once, for a moment, and heals it. Then a writer dies while Redis refuses deletions.
func TestEveryFault(t *testing.T) {
	faults := slices.Concat(onNetwork, onServer, onProcess, onWriter, onDatabase)
	testFaults(t, single, nearcache.RequireTracking, faults, round{Length: time.Second, Lanes: [][]event{
		{{Kind: onWriter[0].kind, Length: time.Second}},
		{{At: 500 * time.Millisecond, Kind: "user deleted", Length: time.Second}},
	}})
}

func TestEveryFaultWithKeyTracking(t *testing.T) {
	testFaults(t, single, nearcache.RequireKeyTracking, slices.Concat(onNetwork, onServer))
}

// testFaults does faults one after the other, and then more rounds.
func testFaults(t *testing.T, topology string, tracking nearcache.TrackingPolicy, faults []namedFault, more ...round) {
	f, err := startFleet(t.Context(), topology, tracking, 1, func(v oracle.Violation) { t.Error(v) })
	if err != nil {
		t.Fatal(err)
	}
	var events []event
	for i, fault := range faults {
		events = append(events, event{Kind: fault.kind, Node: i % nodesOf(topology), Length: 50 * time.Millisecond, Dice: uint64(i) << 30 * 7})
	}
	if err := f.run(t.Context(), append([]round{{Length: time.Second, Lanes: [][]event{events}}}, more...)); err != nil {
		t.Error(err)
	}
	if err := f.close(); err != nil {
		t.Error(err)
	}
}
