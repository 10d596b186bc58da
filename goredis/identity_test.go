package goredis_test

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// lastRefusal is a log that keeps the last warning of a hook that does not cache.
type lastRefusal struct{ atomic.Pointer[string] }

func (l *lastRefusal) Write(line []byte) (int, error) {
	if text := string(line); strings.Contains(text, "hook does not cache") {
		l.Store(&text)
	}
	return len(line), nil
}

// checkForeign adds a hook of owner's cache to a client with other data. Each client must read its own data, and the warning must name the remedy.
// The foreign client has connected before, so the hook sees no handshake.
func checkForeign(t *testing.T, owner, foreign redis.UniversalClient, remedy string) (*goredis.Near, redis.Hook) {
	t.Helper()
	ctx := t.Context()
	t.Cleanup(func() { _, _ = owner.Close(), foreign.Close() })
	check(t, owner.Set(ctx, "test:k", "tracked", 0).Err())
	check(t, foreign.Set(ctx, "test:k", "foreign", 0).Err())
	var log lastRefusal
	options := patient
	options.Logger = slog.New(slog.NewTextHandler(&log, nil))
	near := attachWith(t, owner, options)
	untilHit(t, near, func() { check(t, owner.Get(ctx, "test:k").Err()) })
	hook, err := goredis.NewHook(near.Client())
	check(t, err)
	foreign.AddHook(hook)
	testutil.Eventually(t, "a warning", func() bool {
		for range 3 {
			if got, err := foreign.Get(ctx, "test:k").Result(); got != "foreign" || err != nil {
				t.Fatalf("the foreign client read %q, %v", got, err)
			}
			if got, err := owner.Get(ctx, "test:k").Result(); got != "tracked" || err != nil {
				t.Fatalf("the tracked client read %q, %v", got, err)
			}
		}
		return log.Load() != nil
	})
	if warning := *log.Load(); !strings.Contains(warning, remedy) {
		t.Errorf("%s does not say %q", warning, remedy)
	}
	return near, hook
}

// checkVerified adds a hook to a client with the tracked data, which must get hits.
func checkVerified(t *testing.T, near *goredis.Near, hook redis.Hook, rdb redis.UniversalClient) {
	t.Helper()
	defer rdb.Close()
	rdb.AddHook(hook)
	untilHit(t, near, func() { check(t, rdb.Get(t.Context(), "test:k").Err()) })
}

func TestHookOnAnotherCluster(t *testing.T) {
	t.Parallel()
	here, there := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}), redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	of := func(cluster *redistest.Cluster) *redis.ClusterClient {
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow})
	}
	near, hook := checkForeign(t, of(here), of(there), "another cluster")
	checkVerified(t, near, hook, of(here))
}

func TestHookWithRestrictedUser(t *testing.T) {
	t.Parallel()
	config := redistest.Config{Users: []string{"noinfo on >secret ~* +@all -info", "noclient on >secret ~* +@all -client +client|tracking"}}
	here, there := redistest.Start(t, config), redistest.Start(t, config)
	of := func(server *redistest.Server, user string, database int) *redis.Client {
		return redis.NewClient(&redis.Options{Addr: server.Addr(), Username: user, Password: "secret", DB: database, ReadTimeout: slow, PipelinePoolSize: -1})
	}
	t.Run("another server without INFO", func(t *testing.T) {
		near, hook := checkForeign(t, of(here, "noinfo", 0), of(there, "noinfo", 0), "another server")
		checkVerified(t, near, hook, of(here, "noinfo", 0))
	})
	t.Run("database 0 without CLIENT INFO", func(t *testing.T) {
		checkForeign(t, of(here, "noclient", 1), of(here, "noclient", 0), "+client|info")
	})
	t.Run("database 1 without CLIENT INFO", func(t *testing.T) {
		checkForeign(t, of(here, "noclient", 0), of(here, "noclient", 1), "+client|info")
	})
}
