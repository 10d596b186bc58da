// Command chaos runs nodes of the library against a real Redis, does to both whatever production does, and has an oracle judge every
// read.
//
//	go run ./test/chaos -duration 10m -seed 1
//
// README.md describes the topologies, the faults and the exit codes.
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
	rounds := schedule(*topology, *seed, *duration)
	if *plan {
		fmt.Print(describe(*topology, rounds))
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var kept bool
	switch *topology {
	case single, named:
		kept, err = run(ctx, *topology, tracking, *seed, rounds)
	case onBus:
		kept, err = runOnBus(ctx, *seed, rounds)
	default:
		kept, err = runTopology(ctx, *topology, tracking, *seed, *duration)
	}
	rig.ExitOn(err)
	if !kept {
		os.Exit(rig.ExitBroken)
	}
}
