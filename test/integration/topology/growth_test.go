package topology_test

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/session"
)

// inBothModes returns a node with BCAST and one with per-key tracking. adjust may be nil.
func inBothModes(t *testing.T, n *ClusterNode, adjust func(*nearcache.Options)) (nodes []*ClusterNode) {
	for _, policy := range []nearcache.TrackingPolicy{nearcache.RequireTracking, nearcache.RequireKeyTracking} {
		options := OptionsAt(n.Addresses()[0])
		options.Tracking = policy
		if adjust != nil {
			adjust(&options)
		}
		node := *n
		node.Client = Open(t, options)
		node.Cache = StringCache(t, node.Client, nil)
		nodes = append(nodes, &node)
	}
	return nodes
}

func TestFenceWhileAClusterOpensANewPrimary(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	added, err := n.AddPrimary(Bounded(t))
	Check(t, err)
	dials := make(chan struct{})
	allowDials := sync.OnceFunc(func() { close(dials) })
	defer allowDials()
	var grown sync.Map // the address whose dials wait
	nodes := inBothModes(t, n, func(o *nearcache.Options) {
		o.Redis.Dialer.Timeout = Patience
		o.Redis.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
			if _, waits := grown.Load(address); waits {
				<-dials
			}
			return d.DialContext(ctx, "tcp", address)
		}
	})
	grown.Store(added.Addr(), true)
	for _, node := range nodes {
		node.Hold(t, "moves", "old")
		node.Hold(t, "stays", "old")
	}
	Check(t, n.MigrateSlot(Bounded(t), n.SlotOf(t, "moves"), added))
	for _, node := range nodes {
		Eventually(t, "the node opens the new primary", func() bool { return len(node.Client.Health().Links) == 4 })
	}
	n.Write(t, "moves", "new")
	n.Write(t, "stays", "new")
	for _, node := range nodes {
		Fence(t, node.Client)
		guard, err := session.New(session.Options{Clients: []*nearcache.Client{node.Client}})
		Check(t, err)
		_, err = guard.Begin(Bounded(t), "1000")
		Check(t, err)
		Want(t, node.Cache, "stays", "new")
		if InLocal(node.Cache, "moves") {
			t.Error("L1 serves the moved key after the fence")
		}
	}
	allowDials()
	for _, node := range nodes {
		Want(t, node.Cache, "moves", "new")
	}
}

func startAtomicCluster(t *testing.T) *ClusterNode {
	version, err := redistest.DefaultVersion(t.Context())
	Check(t, err)
	if !version.MigratesAtomically() {
		t.Skip("atomic slot migration needs Redis 8.4 or Valkey 9; make matrix runs this test there")
	}
	return StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
}

// proxyBus leads the cluster bus through proxies. cut ends all its traffic until heal is called.
func proxyBus(t *testing.T, servers []*redistest.Server) (cut func() (heal func())) {
	var proxies []*forward.Forwarder
	for _, s := range servers {
		proxy, err := forward.New(s.BusAddr())
		Check(t, err)
		t.Cleanup(proxy.Close)
		proxies = append(proxies, proxy)
		_, port, _ := net.SplitHostPort(proxy.Addr())
		s.Do(t, "CONFIG", "SET", "cluster-announce-bus-port", port)
	}
	for i, s := range servers {
		Eventually(t, "all other servers use the proxy", func() bool {
			return proxies[i].Connections(s.BusAddr()) == len(servers)-1
		})
	}
	return func() func() {
		var heals []func()
		for _, proxy := range proxies {
			heals = append(heals, proxy.Refuse())
		}
		return func() {
			for _, heal := range heals {
				heal()
			}
		}
	}
}

func TestFact18AtomicMigrationInACluster(t *testing.T) {
	t.Parallel()
	n := startAtomicCluster(t)
	nodes := inBothModes(t, n, nil)
	slot, source := n.SlotOf(t, "k"), n.OwnerOf(t, "k")
	target, err := n.AddPrimary(Bounded(t)) // no node tracks it
	Check(t, err)
	for _, s := range n.Nodes() { // the source must not give up while the bus is cut
		for _, timeout := range []string{"cluster-slot-migration-write-pause-timeout", "cluster-manual-failover-timeout"} {
			s.Command(t.Context(), "CONFIG", "SET", timeout, "600000") // Redis has the first, and Valkey the second
		}
	}
	cut := proxyBus(t, n.Nodes())
	n.Write(t, "k", "old")
	for _, node := range nodes {
		Warm(t, node.Cache, "k", "old")
	}

	heal := cut()
	_, err = n.HandOver(Bounded(t), slot, target)
	Check(t, err)
	target.Do(t, "SET", Prefix+"k", "new")
	if value, _ := Stored(t, source, Prefix+"k"); value != "old" {
		t.Errorf("before it knows of the handoff, the source answers %q", value)
	}
	if view := Text(t, source, "CLUSTER", "NODES"); strings.Contains(view, "->-") {
		t.Errorf("CLUSTER NODES shows the migration:\n%s", view)
	}

	heal()
	Eventually(t, "the source knows", func() bool {
		return source.Command(t.Context(), "GET", Prefix+"k").Error() != nil
	})
	knows := time.Now()
	for _, node := range nodes {
		Want(t, node.Cache, "k", "new", nearcache.Fresh())
		node.Settles(t, "k", "new", knows)
		node.Hold(t, "k", "new")
	}
}

func TestFact19AtomicMigrationPushesTwiceInACluster(t *testing.T) {
	t.Parallel()
	n := startAtomicCluster(t)
	keys := n.KeyOfEach(t)
	moved := Numbered("{"+Prefix+keys[0]+"}", 100)
	for _, key := range moved {
		n.Write(t, key, "v")
	}
	Fence(t, n.Client)
	before := StatsOf(n.Client).Announced
	Check(t, n.MigrateSlotAtomically(Bounded(t), n.SlotOf(t, keys[0]), n.OwnerOf(t, keys[1])))
	pushes := func() int { return int(StatsOf(n.Client).Announced - before) }
	Eventually(t, "the target and the source have pushed each key", func() bool { return pushes() >= 2*len(moved) })
	Fence(t, n.Client)
	if pushes() != 2*len(moved) {
		t.Errorf("%d pushes for %d keys", pushes(), len(moved))
	}
}
