package gossip_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// config runs the suite in virtual time. The large fleets of NEARCACHE_FAULT_NODES are also measured, so they run in real time, over sockets.
func config(vary func(*gossip.Options)) broadcasttest.Config {
	measured := os.Getenv("NEARCACHE_FAULT_NODES") != ""
	var reconnectWithin time.Duration
	if measured {
		reconnectWithin = patience
	}
	return broadcasttest.Config{
		Name: "gossip", VirtualTime: !measured, ReconnectWithin: reconnectWithin,
		Start: func(t testing.TB) broadcasttest.Harness {
			if t.Name() != "TestConformance/SizeLimit" { // over sockets, its message is given up if busy neighbors delay the fragments
				testutil.ParallelScenario(t)
			}
			if measured {
				return newHarness(vary)
			}
			return inMemory(vary)
		},
	}
}

func TestConformance(t *testing.T) {
	c := config(nil)
	c.Nodes = testutil.FleetSize()
	broadcasttest.Run(t, c)
}

// TestPartition divides the network in two halves, each with publishers and subscribers. make faults leaves it out, since halves of fifty nodes find
// each other more slowly than the suite waits.
func TestPartition(t *testing.T) {
	broadcasttest.RunFault(t, config(nil), "partition", func(f broadcasttest.Fault) {
		half := (len(f.Publishers) + len(f.Subscribers)) / 2
		one := append(f.Subscribers[:half-1:half-1], f.Publishers[0])
		heal := f.Harness.(*harness).divide(true, one...)
		defer heal()
		awaitMembers(f, f.Subscribers[0], half)
		awaitMembers(f, f.Subscribers[half-1], len(f.Publishers)+len(f.Subscribers)-half)
	})
}

// awaitMembers waits until a node knows so many members to be alive.
func awaitMembers(t testing.TB, node broadcast.Transport, count int) {
	t.Helper()
	testutil.Eventually(t, fmt.Sprintf("a node to know %d members", count), func() bool { return len(node.(*member).Members()) == count })
}
