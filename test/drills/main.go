// Command drills does each ordinary event of operations once, to every kind of client beside plain rueidis and go-redis,
// and judges their availability. README.md describes the events and the rules.
//
//	go run ./test/drills -event restart,busy -seed 7
//
// It exits with 1 after an unexpected failure, and with 2 if a drill could not be done.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"

	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

func main() {
	if os.Getenv(instanceVariable) != "" {
		rig.ExitOn(beInstance())
		return
	}
	if request := os.Getenv(drillVariable); request != "" {
		rig.ExitOn(beDrill(request))
		return
	}
	drills := drillFlags()
	seed := flag.Uint64("seed", 0, "varies TLS, users, passwords and keys; 0 takes a random one, which is printed")
	topology := flag.String("topology", single, `"single", "cluster" or "sentinel", for the events that need no particular one`)
	flag.Parse()
	if flag.NArg() > 0 {
		rig.ExitOn(fmt.Errorf("drills: %q is no flag", flag.Arg(0)))
	}
	if *seed == 0 {
		*seed = rand.Uint64()
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	kept, err := drills.run(ctx, *topology, *seed)
	rig.ExitOn(err)
	if !kept {
		os.Exit(rig.ExitBroken)
	}
}
