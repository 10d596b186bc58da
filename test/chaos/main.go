// Command chaos runs nodes of the library against a real Redis, does to both whatever production does, and has an oracle judge every
// read.
//
//	go run ./test/chaos -duration 10m -seed 1
//
// It prints what it did and found, and exits with 1 if a promise was broken: then the history around it and the seed that makes the
// same faults again. It exits with 2 if it could not do its work, which includes nodes that do not recover and calls that do not return.
//
// # What runs
//
// One Redis with an append-only file, synchronised at every write, so that what it has acknowledged survives a kill. Five nodes with
// bounds from 200 ms to a second: one has an L1 that is too small, one serves what is stale while its link is down, one compares
// what it serves with Redis by itself, one is a process of its own in a network namespace of its own. Keys whose truth is
// Redis, keys that expire within seconds, and keys of a source that is behind a loader. Writers on the nodes and beside them, who use
// SET, DEL, UNLINK, scripts and pipelines. Readers with each consistency there is. And one reader who asks Redis itself, to see what
// is filled in there and how long leases stand.
//
// In every topology each node has a mirror with a watcher, and two levels of derived values over its caches and its mirror. A run that judges too few
// of their reads exits with 2.
//
// A source of truth, part of it in a PostgreSQL, is changed by each recipe of docs/recipes.md. Soon after the last fault every node must read what it holds.
//
// # What is done to it
//
// Faults come in lanes, each of which does one after the other: two lanes for the network (latency, late pushes, little bandwidth, slices,
// resets, black holes, refused and cut connections; on the link, on the data, or both), one for the server (everything else that
// faults.go lists), one for processes, one for the PostgreSQL. After each half minute all is healed, writers pause, all connections are cut so that nothing is
// under way any more, and what every node serves is compared with what Redis holds.
//
// The schedule is a function of the seed alone: print it with -schedule. Which step of the library a fault meets is not.
//
// # One name, two servers
//
//	go run ./test/chaos -topology name
//
// has the nodes connect to a name, as they do to a managed service. Behind the name are a primary and its replica, which change roles all the
// time, under all the faults above. The name follows, at once or late. The demoted server lives on with all its connections, and may fall behind.
// At times the name leads to both servers. One more node opens and closes all the while. No acknowledged write is lost: the servers hold writes
// back while they change roles. Nobody pauses.
//
// # Several servers
//
//	go run ./test/chaos -topology cluster
//
// and sentinel run four nodes on a Redis Cluster or behind Sentinel, and do to them what topology.go lists, one after the other. In the topology
// replicas, replicas tell the nodes what changes, and replicas.go adds what befalls those.
//
// # A bus in place of tracking
//
//	go run ./test/chaos -topology bus
//
// runs nodes with RequireBus. One Redis is their L2, and another carries Redis Streams. bus.go lists what befalls the broker.
//
// # Tracking by key
//
//	go run ./test/chaos -option RequireKeyTracking
//
// gives that policy to all nodes but one, in the topologies single, name, cluster and sentinel. The remaining node has
// the mirror and the drop-in clients.
//
// # The oracle's own test
//
//	go run ./test/chaos -mutant all
//
// runs small caches that each lack one part of the protocol, and prints what was caught, by which rule, after how long. It exits with 1
// if one was not caught by the right rule, or if the oracle accused the sound one.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// The topologies in which the nodes know one address.
const (
	single = "single"
	named  = "name"
	onBus  = "bus"
)

// The topologies with several servers, besides "replicas".
const (
	clustered = "cluster"
	watched   = "sentinel"
)

// nodesOf returns how many nodes a run has in such a topology.
func nodesOf(topology string) int {
	switch topology {
	case named:
		return len(nodeConfigs) + 1 // the visitor
	case onBus:
		return len(nodeConfigs) - 1 // no child
	}
	return len(nodeConfigs)
}

func main() {
	if os.Getenv(crashVariable) != "" {
		rig.ExitOn(beCrash())
		return
	}
	if os.Getenv(childVariable) != "" {
		rig.ExitOn(beChild())
		return
	}
	duration := flag.Duration("duration", time.Minute, "how long faults are done")
	seed := flag.Uint64("seed", 0, "decides the faults and when they happen; 0 takes a random one, which is printed")
	topology := flag.String("topology", single, `what stands behind the nodes: "single" is one server; "name" is one name that moves between two; "cluster" and "sentinel" are several, whose keys change hands; "replicas" is "sentinel" with nodes that follow replicas; "bus" is one server and a broker, with RequireBus`)
	option := flag.String("option", "", `"RequireKeyTracking" gives that policy to all nodes but one`)
	broken := flag.String("mutant", "", `run broken caches in place of the library: "all", or the name of one`)
	plan := flag.Bool("schedule", false, "print the faults of the seed and exit")
	flag.Parse()
	if flag.NArg() > 0 {
		rig.ExitOn(fmt.Errorf("chaos: %q is no flag", flag.Arg(0)))
	}
	if *duration <= 0 {
		rig.ExitOn(fmt.Errorf("chaos: -duration is %v: it must be positive", *duration))
	}
	tracking, err := policyOf(*option, *topology)
	rig.ExitOn(err)
	if *seed == 0 {
		*seed = newSeed()
	}
	if *broken != "" {
		caught, err := runMutants(*broken, *seed)
		rig.ExitOn(err)
		if !caught {
			os.Exit(rig.ExitBroken)
		}
		return
	}
	rounds := schedule(*topology, *seed, *duration)
	if *plan {
		fmt.Print(describe(*topology, rounds))
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var kept bool
	switch {
	case *topology == single || *topology == named:
		kept, err = run(ctx, *topology, tracking, *seed, rounds)
	case *topology == onBus:
		kept, err = runOnBus(ctx, *seed, rounds)
	default:
		kept, err = runTopology(ctx, *topology, tracking, *seed, *duration)
	}
	rig.ExitOn(err)
	if !kept {
		os.Exit(rig.ExitBroken)
	}
}
