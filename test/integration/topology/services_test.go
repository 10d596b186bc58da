package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The commands that managed services document as unavailable. A name without a subcommand stands for all subcommands.
const (
	awsRefuses = "ACL DELUSER,ACL LOAD,ACL SAVE,ACL SETUSER,BGREWRITEAOF,BGSAVE,CLUSTER SETSLOT,CONFIG,DEBUG,MIGRATE,PSYNC,REPLICAOF,SAVE,SHUTDOWN,SLAVEOF,SYNC"

	elastiCacheRefuses = awsRefuses + ",CLUSTER BUMPEPOCH,CLUSTER FAILOVER,CLUSTER FORGET,CLUSTER LINKS,CLUSTER MEET"
	serverlessRefuses  = elastiCacheRefuses + ",CLIENT CACHING,CLIENT GETREDIR,CLIENT ID,CLIENT INFO,CLIENT KILL,CLIENT LIST,CLIENT NO-EVICT," +
		"CLIENT TRACKING,CLIENT TRACKINGINFO,FCALL,FCALL_RO,FUNCTION,KEYS,MEMORY,MONITOR,OBJECT,PSUBSCRIBE,SLOWLOG,WAIT"
	memoryDBRefuses = awsRefuses + ",MODULE"

	// Memorystore for Redis lists what it supports. These are missing from that list.
	memorystoreRefuses = "ACL,BGREWRITEAOF,BGSAVE,CLIENT NO-EVICT,CLIENT PAUSE,CLIENT SETINFO,CLUSTER,CONFIG,DEBUG"

	redisCloudRefuses = "ROLE,ASKING,READONLY,READWRITE,CLUSTER MYID,CLUSTER LINKS,CLUSTER REPLICAS,CLUSTER SETSLOT,CLIENT CACHING,CLIENT GETREDIR," +
		"CLIENT NO-EVICT,CLIENT PAUSE,CLIENT REPLY,CLIENT TRACKINGINFO,RESET,SELECT"
	azureRefuses = redisCloudRefuses + ",BGREWRITEAOF,BGSAVE,MODULE LOAD,MOVE,PSYNC,REPLCONF,REPLICAOF,SAVE,SHUTDOWN,SYNC"
)

// imitate has a node reach the servers through proxies that do not know some commands.
func imitate(t *testing.T, options *nearcache.Options, refused string, servers ...*redistest.Server) {
	t.Helper()
	proxies := make(map[string]string)
	for _, server := range servers {
		proxy := StartProxy(t, server)
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if slices.ContainsFunc(strings.Split(refused, ","), func(name string) bool { return Request{Args: args}.Is(strings.Fields(name)...) }) {
				return []string{"NO-" + args[0]}, true
			}
			return args, true
		})
		proxies[server.Addr()] = proxy.Addr()
	}
	options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", proxies[address])
	}
}

// followsWrites fails the test unless a node loads, caches, and learns of another node's writes.
func followsWrites(t *testing.T, options nearcache.Options) {
	t.Helper()
	client := Open(t, options)
	cache, other := StringCache(t, client, Always("loaded")), StringCache(t, Open(t, options), nil)
	for _, key := range Numbered("k", 4) {
		Warm(t, cache, key, "loaded")
		Check(t, other.Set(t.Context(), key, "fresh"))
		Want(t, cache, key, "fresh", nearcache.Fresh())
		Check(t, other.Set(t.Context(), key, "fenced"))
		Fence(t, client)
		Want(t, cache, key, "fenced")
	}
	if health := client.Health(); health.Mode != nearcache.ModeTracking || len(health.Refusals) > 0 {
		t.Errorf("%+v", health)
	}
}

func TestImitatedServices(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for name, refused := range map[string]string{
		"ElastiCache": elastiCacheRefuses, "Memorystore": memorystoreRefuses, "Redis Cloud": redisCloudRefuses, "Azure Managed Redis": azureRefuses,
		"without INFO": "INFO",
	} {
		t.Run(name, func(t *testing.T) {
			server.Do(t, "FLUSHALL")
			options := OptionsFor(server)
			imitate(t, &options, refused, server)
			followsWrites(t, options)
		})
	}
}

func TestImitatedClusters(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for name, refused := range map[string]string{
		"ElastiCache": elastiCacheRefuses, "MemoryDB": memoryDBRefuses, "Redis Cloud": redisCloudRefuses, "Azure Managed Redis": azureRefuses,
	} {
		t.Run(name, func(t *testing.T) {
			for _, node := range cluster.Nodes() {
				node.Do(t, "FLUSHALL")
			}
			options := OptionsAt(cluster.Addresses()[0])
			imitate(t, &options, refused, cluster.Nodes()...)
			followsWrites(t, options)
		})
	}
}

func TestImitatedServiceWithoutTracking(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	imitate(t, &options, serverlessRefuses, server)
	_, err := nearcache.Open(Bounded(t), options)
	if !errors.Is(err, nearcache.ErrNoTracking) {
		t.Fatal(err)
	}
	Mentions(t, err, "CLIENT TRACKING", "Degrade")
	options.Tracking = nearcache.Degrade
	Want(t, StringCache(t, Open(t, options), Always("loaded")), "k", "loaded")
}

// A demoted server still answers reads. Without ROLE, a fresh read finds the demotion before the link does, and the link finds it too.
func TestDemotionIsSeenWithoutRole(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{`rename-command ROLE ""`}})
	proxy := StartProxy(t, server)
	options := OptionsAt(proxy.Addr())
	OneConnection(&options)
	client := Open(t, options)
	cache := StringCache(t, client, nil)
	server.Do(t, "SET", Prefix+"k", "old")
	proxy.Hold(WholeLink...)
	Demote(t, server)
	if value, err := cache.Get(t.Context(), "k", nearcache.Fresh()); err == nil {
		t.Errorf("a replica has answered a fresh read with %q", value)
	}
	proxy.Release(WholeLink...)
	AwaitDown(t, client)
}

// The servers also refuse INFO with two sections, as Redis 6.2 does.
func TestReplicaIsReadWithoutRole(t *testing.T) {
	t.Parallel()
	n := StartReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
		imitate(t, o, "ROLE,INFO replication stats", n.Primary, n.Replicas[0])
	})
	round := 0
	Eventually(t, "the replica alone answers a read", func() bool {
		round++
		key := Numbered("k", round)[round-1]
		n.Write(t, key, "v")
		n.AwaitPosition(t)
		before := Calls(t, n.Primary, "get")
		Want(t, n.Cache, key, "v")
		return Calls(t, n.Primary, "get") == before
	})
}
