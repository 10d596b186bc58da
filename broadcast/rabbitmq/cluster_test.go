package rabbitmq_test

import (
	"os"
	"path"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// wantsCluster reports whether a scenario gets three brokers. They take long to start.
func wantsCluster(t testing.TB) bool {
	return path.Base(t.Name()) == "OneOfThreeStops" && clustersEnabled(t)
}

func clustersEnabled(t testing.TB) bool {
	if os.Getenv("NEARCACHE_RABBITMQ_CLUSTER") == "" {
		t.Log("make test-rabbitmq runs this scenario")
		return false
	}
	return true
}

// cluster is three brokers. Every other node begins at the one that stops, and so has its queue there.
type cluster struct {
	make                    func(rabbitmq.Options) (broadcast.Transport, error)
	first, survivor, victim *rabbittest.Server
	balancer                *broadcasttest.Proxy // leads to the victim while that runs
	nodes                   int
}

func startCluster(t testing.TB, make_ func(rabbitmq.Options) (broadcast.Transport, error)) *cluster {
	t.Helper()
	started := func(server *rabbittest.Server, err error) *rabbittest.Server {
		testutil.Check(t, err)
		t.Cleanup(server.Close)
		return server
	}
	first := started(rabbittest.Run(t.Context()))
	c := &cluster{make: make_, first: first, survivor: started(first.RunPeer(t.Context())), victim: started(first.RunPeer(t.Context()))}
	if members, err := first.Eval("length(rabbit_nodes:list_members())"); members != "3" {
		t.Fatalf("the cluster has %s brokers: %v", members, err)
	}
	testutil.Eventually(t, "all brokers to run", func() bool {
		running, _ := first.Eval("length(rabbit_nodes:list_running())")
		return running == "3"
	})
	c.balancer = broadcasttest.NewProxy(t, c.victim.Addr())
	return c
}

func (c *cluster) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	address := []string{c.balancer.Addr(), c.survivor.Addr()}[c.nodes%2]
	c.nodes++
	transport, err := c.make(rabbitmq.Options{URLs: []string{rabbittest.URL(address)}})
	testutil.Check(t, err)
	return transport
}

func (c *cluster) StopMember(testing.TB, string) {
	c.victim.Crash()
	c.balancer.Lead(c.survivor.Addr())
}

// streamsCluster is a cluster whose nodes use streams.
type streamsCluster struct{ *cluster }

func (streamsCluster) HasFence() bool { return false }
