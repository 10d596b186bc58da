package outage_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func loadedLate(context.Context, string) (string, error) { return "loaded", nil }

// A service starts while the name of its Redis leads to nobody, serves from the loader, and is coherent as soon as there is a server: of each kind.
func TestStartWithoutRedis(t *testing.T) {
	t.Parallel()
	t.Run("a server", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		name := redistest.StartName(t)
		startsLate(t, rueidis.ClientOption{InitAddress: []string{name.Addr()}}, func() { name.Lead(server) }, server)
	})
	t.Run("a replica, promoted later", func(t *testing.T) {
		t.Parallel()
		primary := redistest.Start(t, redistest.Config{})
		server := redistest.StartReplica(t, primary, redistest.Config{})
		startsLate(t, rueidis.ClientOption{InitAddress: []string{server.Addr()}}, func() { server.Do(t, "REPLICAOF", "NO", "ONE") }, server)
	})
	t.Run("sentinels", func(t *testing.T) {
		t.Parallel()
		s := redistest.StartSentinel(t, redistest.SentinelConfig{})
		name := redistest.StartName(t)
		option := rueidis.ClientOption{InitAddress: []string{name.Addr()}}
		option.Sentinel.MasterSet = redistest.SentinelMaster
		startsLate(t, option, func() { name.Lead(s.Sentinels...) }, nil)
	})
	t.Run("a cluster", func(t *testing.T) {
		t.Parallel()
		cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
		name := redistest.StartName(t)
		startsLate(t, rueidis.ClientOption{InitAddress: []string{name.Addr()}}, func() { name.Lead(cluster.Nodes()...) }, nil)
	})
}

func startsLate(t *testing.T, redis rueidis.ClientOption, arrive func(), server *redistest.Server) {
	t.Helper()
	options := nearcache.Options{Redis: redis, Prefixes: []string{Prefix}, RemoteTimeout: Slow}
	if _, err := nearcache.Open(t.Context(), options); err == nil {
		t.Fatal("Open succeeds without Redis, and nobody has asked for that")
	}
	options.StartWithoutRedis = true
	client := Open(t, options)
	wrapped, err := client.Rueidis()
	Check(t, err)
	cache := StringCache(t, client, loadedLate)
	Want(t, cache, "k", "loaded")
	if err := cache.Set(t.Context(), "k", "v"); err == nil {
		t.Error("Set succeeds without Redis")
	}
	if err := wrapped.Do(t.Context(), wrapped.B().Get().Key(Prefix+"k").Build()).Error(); err == nil || rueidis.IsRedisNil(err) {
		t.Errorf("a read without Redis: %v", err)
	}
	if health := client.Health(); health.Ready || health.Reason == "" {
		t.Errorf("without Redis: %+v", health)
	}
	if err := client.InvalidatePrefix(t.Context(), Prefix+"gone:"); !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("InvalidatePrefix without Redis: %v", err)
	}
	if _, err := cache.Clear(t.Context(), nearcache.BulkOptions{}); err == nil {
		t.Error("Clear succeeds without Redis")
	}
	arrive()
	AwaitReady(t, client)
	Eventually(t, "writes reach Redis", func() bool { // after the invalidation that it has not taken before
		value, err := cache.Get(t.Context(), "k")
		return cache.Set(t.Context(), "k", "v") == nil && value == "v" && err == nil
	})
	Eventually(t, "L1 serves", func() bool {
		before := client.Stats().Caches["test"].LocalHits
		Want(t, cache, "k", "v")
		return client.Stats().Caches["test"].LocalHits > before
	})
	Check(t, wrapped.Do(t.Context(), wrapped.B().Set().Key(Prefix+"k").Value("w").Build()).Error())
	Want(t, cache, "k", "w")
	if server != nil {
		server.Do(t, "SET", Prefix+"k", "outside")
		Fence(t, client)
		Want(t, cache, "k", "outside")
	}
}

func TestStartWithoutRedisStillRefusesWhatWaitingDoesNotCure(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "secret", Users: []string{"blind on >pass ~* +@all -client|tracking"}})
	for name, redis := range map[string]rueidis.ClientOption{
		"a wrong password":  {InitAddress: []string{server.Addr()}, Password: "wrong"},
		"no right to track": {InitAddress: []string{server.Addr()}, Username: "blind", Password: "pass"},
	} {
		if client, err := nearcache.Open(t.Context(), nearcache.Options{Redis: redis, Prefixes: []string{Prefix}, RemoteTimeout: Slow, StartWithoutRedis: true}); err == nil {
			t.Errorf("%s: Open succeeds", name)
			Check(t, client.Close(t.Context()))
		}
	}
}

func TestAddressesThatAreNone(t *testing.T) {
	t.Parallel()
	for address, says := range map[string]string{
		"redis://user:secret@cache:6379/0": "rueidis.ParseURL",
		"cache":                            `"cache:6379"`,
		"::1":                              `"[::1]:6379"`,
		"":                                 "host:port",
	} {
		_, err := nearcache.Open(t.Context(), nearcache.Options{Redis: rueidis.ClientOption{InitAddress: []string{address}}, Prefixes: []string{Prefix}, StartWithoutRedis: true})
		if err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", address, err)
		}
	}
}

// Close, while Redis is still away.
func TestCloseBeforeRedisIsThere(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		server.Kill()
		options := OptionsFor(server)
		options.StartWithoutRedis = true
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		began := time.Now()
		Check(t, client.Close(t.Context()))
		if took := time.Since(began); took >= options.RemoteTimeout {
			t.Errorf("Close took %v", took)
		}
		if err := client.Fence(t.Context()); !errors.Is(err, nearcache.ErrClosed) {
			t.Error(err)
		}
	})
}

func TestLateStartReportsWhyItsTestWriteFails(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const cause = "caused no invalidation"
		server := StartMemory(t)
		server.SetLatency(time.Millisecond) // Health is then also sampled during the attempts
		server.DropPushes(true)
		server.Kill()
		var logs Logs
		options := OptionsFor(server)
		options.StartWithoutRedis, options.Logger = true, logs.Logger()
		client := Open(t, options)
		server.Refuse(memory.None)
		time.Sleep(2 * time.Second)
		for range 2000 {
			time.Sleep(time.Millisecond)
			if health := client.Health(); health.Ready || !strings.Contains(health.Reason, cause) {
				t.Fatalf("ready: %t, reason: %s", health.Ready, health.Reason)
			}
		}
		if n := strings.Count(logs.String(), cause); n != 1 {
			t.Errorf("the log names the cause %d times", n)
		}
		server.DropPushes(false)
		AwaitReady(t, client)
	})
}
