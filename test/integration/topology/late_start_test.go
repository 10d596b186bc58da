package topology_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// openLate opens a node whose address leads nowhere, until the test calls Lead on the name. adjust may be nil.
func openLate(t *testing.T, adjust func(*nearcache.Options)) (*nearcache.Client, *redistest.Name) {
	t.Helper()
	name := redistest.StartName(t)
	options := OptionsFor(name)
	options.StartWithoutRedis = true
	if adjust != nil {
		adjust(&options)
	}
	return Open(t, options), name
}

func awaitReason(t *testing.T, client *nearcache.Client, text string) {
	t.Helper()
	Eventually(t, "Health names "+text, func() bool { return strings.Contains(client.Health().Reason, text) })
}

// A failed read before the start opens the circuit breaker of the keys without an owner. Such keys exist again while
// the node opens a new primary.
func TestReadSucceedsWhileANewPrimaryOpensAfterALateStart(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	added, err := n.AddPrimary(Bounded(t))
	Check(t, err)
	added.Do(t, "ACL", "SETUSER", "default", "-client") // the node never finishes opening it
	n.Write(t, "k", "v")
	client, name := openLate(t, nil)
	cache := StringCache(t, client, nil)
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrUnavailable) {
		t.Fatalf("without Redis: %v", err)
	}
	name.Lead(n.Nodes()[0])
	AwaitReady(t, client)

	Check(t, n.MigrateSlot(Bounded(t), n.SlotOf(t, "k"), added))
	pool := extension.NodeOf(client).Servers
	Eventually(t, "the key has no open owner", func() bool { return pool.Of(Prefix, "k").IsPlaceholder() })
	if err := pool.Uncovered().Status().LastError; err != nil {
		t.Errorf("the node still remembers the failure of its start: %v", err)
	}
	Want(t, cache, "k", "v")
}

// The node refreshes its topology twice a second, which must not make reads wait for a server that it cannot open.
func TestCircuitStaysOpenWhileKeysHaveNoOwner(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.DropPushes(true)
		server.Kill()
		options := OptionsFor(server)
		options.StartWithoutRedis = true
		client := Open(t, options)
		Want(t, StringCache(t, client, Always("loaded")), "k", "loaded")
		Check(t, server.Restart(t.Context()))
		time.Sleep(5 * time.Second)
		if !extension.NodeOf(client).Servers.Uncovered().Send.Circuit.IsOpen() {
			t.Error("the circuit breaker has closed without a reply")
		}
	})
}

func TestHealthNamesAPermissionThatSentinelNeedsAfterALateStart(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t, redistest.SentinelConfig{
		Server: redistest.Config{Users: []string{"node on >secret ~* &* +@all -role"}},
	})
	client, name := openLate(t, func(o *nearcache.Options) {
		o.Redis.Sentinel.MasterSet = redistest.SentinelMaster
		o.Redis.Username, o.Redis.Password = "node", "secret"
	})
	name.Lead(s.Sentinels...)
	awaitReason(t, client, "NOPERM")
	s.Servers[0].Do(t, "ACL", "SETUSER", "node", "+role")
	AwaitReady(t, client)
}

// A cluster node and a single server refuse CLUSTER SLOTS with the same reply.
func TestLateStartWithoutPermissionForTheSlots(t *testing.T) {
	t.Parallel()
	config := redistest.Config{Users: []string{"node on >secret ~* &* +@all -cluster"}}
	for mode, onBus := range map[string]bool{"tracking": false, "RequireBus": true} {
		open := func(t *testing.T) (*nearcache.Client, *redistest.Name) {
			return openLate(t, func(o *nearcache.Options) {
				o.Redis.Username, o.Redis.Password = "node", "secret"
				if onBus {
					useMemoryBus(t, o)
				}
			})
		}
		t.Run(mode+"/a single server needs none", func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, config)
			client, name := open(t)
			name.Lead(server)
			AwaitReady(t, client)
		})
		t.Run(mode+"/a cluster works once it is granted", func(t *testing.T) {
			t.Parallel()
			cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1, Server: config})
			client, name := open(t)
			name.Lead(cluster.Nodes()[0])
			awaitReason(t, client, "+cluster|slots")
			for _, node := range cluster.Nodes() {
				node.Do(t, "ACL", "SETUSER", "node", "+cluster")
			}
			Eventually(t, "the node uses all primaries", func() bool {
				return client.Health().Ready && len(extension.NodeOf(client).Servers.All()) == len(cluster.Nodes())
			})
		})
	}
}
