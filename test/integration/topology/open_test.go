package topology_test

import (
	"context"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestOpenOnAClusterCountsNoFlush(t *testing.T) {
	t.Parallel()
	addresses := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Addresses()
	for _, seeds := range [][]string{addresses[:1], addresses, {Nowhere(t), addresses[0]}} {
		options := OptionsAt("")
		options.Redis.InitAddress = seeds
		if n := extension.NodeOf(Open(t, options)).Flushes[servers.FlushTopology].Load(); n != 0 {
			t.Errorf("%d flushes with the addresses %q", n, seeds)
		}
	}
}

func useMemoryBus(t *testing.T, options *nearcache.Options) {
	t.Helper()
	transport := broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	options.Tracking, options.Bus = nearcache.RequireBus, bus
}

// A miss has its loader, so it must not wait for a new primary, however the node has started.
func TestMissDoesNotWaitForADemotedServer(t *testing.T) {
	t.Parallel()
	for _, start := range []string{"at once", "late", "RequireBus"} {
		t.Run(start, func(t *testing.T) {
			t.Parallel()
			server, name := redistest.Start(t, redistest.Config{}), redistest.StartName(t)
			options := OptionsFor(name)
			options.StartWithoutRedis = true
			options.RemoteTimeout = 2 * Slow
			if start != "late" {
				name.Lead(server)
			}
			if start == "RequireBus" {
				useMemoryBus(t, &options)
			}
			client := Open(t, options)
			name.Lead(server)
			AwaitReady(t, client)
			cache := StringCache(t, client, Always("loaded"))
			Want(t, cache, "before", "loaded")

			Demote(t, server)
			defer server.Do(t, "REPLICAOF", "NO", "ONE")
			ctx, cancel := context.WithCancel(t.Context()) // a deadline would start a hedged load
			defer time.AfterFunc(Slow, cancel).Stop()
			_, err := cache.Get(ctx, "during")
			Check(t, err)
		})
	}
}

func TestSetWithRequireBusWaitsForTheNewPrimary(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	useMemoryBus(t, &options)
	cache := StringCache(t, Open(t, options), nil)
	Demote(t, server)
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(time.Second, cancel).Stop()
	if err := cache.Set(ctx, "k", "v"); ctx.Err() == nil {
		t.Errorf("Set has given up before its caller: %v", err)
	}
	server.Do(t, "REPLICAOF", "NO", "ONE")
}

func TestFailoverIsLoggedWithItsReason(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{})
	var logs Logs
	options := sentinelOptions(sentinel)
	options.Logger = logs.Logger()
	Open(t, options)
	Check(t, sentinel.Failover(t.Context()))
	line := regexp.MustCompile(fmt.Sprintf(`the primaries have changed" reason="a [^"]+" added=\[%s\] removed=\[%s\]`,
		sentinel.Servers[1].Addr(), sentinel.Servers[0].Addr()))
	Eventually(t, "the log shows the failover", func() bool { return line.MatchString(logs.String()) })
}
