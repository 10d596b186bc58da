package goredis_test

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Reads that go-redis sends itself, by how they name the key "test:a", whose value they return.
var sentByGoRedis = map[string]func(ctx context.Context, rdb *redis.Client) (string, error){
	"Do, Fresh": func(ctx context.Context, rdb *redis.Client) (string, error) {
		return rdb.Do(goredis.Fresh(ctx), "get", "test:a").Text()
	},
	"a key of no prefix, Fresh": func(ctx context.Context, rdb *redis.Client) (string, error) {
		return rdb.Get(goredis.Fresh(ctx), "other").Result()
	},
	"MGet with a key of no prefix, Fresh": func(ctx context.Context, rdb *redis.Client) (string, error) {
		return one(rdb.MGet(goredis.Fresh(ctx), "other", "test:a"))
	},
	"MGet with a key of no prefix": func(ctx context.Context, rdb *redis.Client) (string, error) {
		return one(rdb.MGet(ctx, "other", "test:a"))
	},
	"a pipeline with something else": func(ctx context.Context, rdb *redis.Client) (string, error) {
		var get *redis.StringCmd
		_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
			get = p.Get(ctx, "test:a")
			return p.Get(ctx, "other").Err()
		})
		if err != nil {
			return "", err
		}
		return get.Result()
	},
	"a pipeline after a write": func(ctx context.Context, rdb *redis.Client) (string, error) {
		var get *redis.StringCmd
		_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Set(ctx, "written", "v", 0)
			get = p.Get(ctx, "test:a")
			return nil
		})
		if err != nil {
			return "", err
		}
		return get.Result()
	},
	"a pipeline with MGet, Fresh": func(ctx context.Context, rdb *redis.Client) (string, error) {
		var get *redis.SliceCmd
		_, err := rdb.Pipelined(goredis.Fresh(ctx), func(p redis.Pipeliner) error {
			get = p.MGet(ctx, "other", "test:a")
			return p.Exists(ctx, "other").Err()
		})
		if err != nil {
			return "", err
		}
		return one(get)
	},
}

// one returns what all values are.
func one(cmd *redis.SliceCmd) (string, error) {
	values, err := cmd.Result()
	for _, value := range values {
		if value != values[0] {
			return "", fmt.Errorf("%q", values)
		}
	}
	if err != nil {
		return "", err
	}
	return fmt.Sprint(values[0]), nil
}

// A name has moved, and go-redis has connections to the server that was demoted. It drops them as soon as it needs them for a read, and the read returns what the primary holds.
func TestConnectionsToADemotedServer(t *testing.T) {
	t.Parallel()
	t.Run("with ROLE", func(t *testing.T) { readAfterDemotion(t, redistest.Config{}) })
	t.Run("without ROLE", func(t *testing.T) {
		readAfterDemotion(t, redistest.Config{Settings: []string{`rename-command ROLE ""`}})
	})
	t.Run("without ROLE and INFO", func(t *testing.T) {
		readAfterDemotion(t, redistest.Config{}, "-role", "-info")
	})
}

func readAfterDemotion(t *testing.T, config redistest.Config, rules ...string) {
	t.Helper()
	t.Parallel()
	ctx := t.Context()
	old := redistest.Start(t, config)
	next := redistest.StartReplica(t, old, config)
	for _, server := range []*redistest.Server{old, next} {
		server.Do(t, append([]string{"ACL", "SETUSER", "default"}, rules...)...)
	}
	name := redistest.StartName(t, old)
	check(t, old.Command(ctx, "MSET", "test:a", "old", "other", "old").Error())
	clients, caches := make(map[string]*redis.Client), make(map[string]*nearcache.Client)
	for how := range sentByGoRedis {
		rdb, near := attached(t, &redis.Options{Addr: name.Addr(), MinIdleConns: 6})
		clients[how], caches[how] = rdb, near.Client()
		untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:a").Err()) })
		testutil.Eventually(t, "the pool is full", func() bool { return rdb.PoolStats().IdleConns >= 6 })
	}
	check(t, next.AwaitInSync(ctx))
	check(t, next.Command(ctx, "REPLICAOF", "NO", "ONE").Error())
	name.Lead(next)
	check(t, old.Command(ctx, "REPLICAOF", "127.0.0.1", strconv.Itoa(ports.ForTest(t).Number)).Error()) // where nobody is
	check(t, next.Command(ctx, "MSET", "test:a", "new", "other", "new").Error())
	<-time.After(nearcache.DefaultMaxStaleness)
	for how, read := range sentByGoRedis {
		for range 10 {
			if got, err := read(ctx, clients[how]); got != "new" || err != nil {
				t.Errorf("%s: %q, %v", how, got, err)
			}
		}
	}
	name.Lead(old) // a replica alone is left for new connections, and is not believed
	for _, how := range []string{"Do, Fresh", "a pipeline with something else"} {
		testutil.Eventually(t, "L1 no longer answers", func() bool {
			name.Cut(next) // and a connection that was being made
			return !caches[how].Health().Ready
		})
		if got, err := sentByGoRedis[how](ctx, clients[how]); err == nil {
			t.Errorf("%s: a replica answered %q", how, got)
		}
	}
	name.Lead(next)
}

// A bound that the caller has chosen holds with a policy that serves what is old while the link is lost.
func TestFreshWithServeStale(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server := redistest.Start(t, redistest.Config{})
	name := redistest.StartName(t, server)
	rdb := redis.NewClient(&redis.Options{Addr: name.Addr(), MaxRetries: -1})
	defer rdb.Close()
	options, err := goredis.Options(rdb)
	check(t, err)
	options.Prefixes, options.OnDisconnect, options.StaleLimit = []string{"test:"}, nearcache.ServeStale, time.Hour
	options.RemoteTimeout = slow
	client, err := nearcache.Open(ctx, options)
	check(t, err)
	defer client.Close(context.WithoutCancel(ctx))
	near, err := goredis.AttachTo(client, rdb)
	check(t, err)
	check(t, rdb.Set(ctx, "test:a", "old", 0).Err())
	hold(t, near, rdb, "test:a")
	name.Lead() // to nobody
	name.Cut(server)
	testutil.Eventually(t, "the link is lost", func() bool { return !client.Health().Ready })
	check(t, server.Command(ctx, "SET", "test:a", "new").Error())
	<-time.After(nearcache.DefaultMaxStaleness)
	if got, err := rdb.Get(ctx, "test:a").Result(); got != "old" || err != nil {
		t.Errorf("without a bound: %q, %v", got, err)
	}
	for how, bounded := range map[string]context.Context{"Fresh": goredis.Fresh(ctx), "MaxStaleness": goredis.MaxStaleness(ctx, time.Second)} {
		if got, err := rdb.Get(bounded, "test:a").Result(); err == nil {
			t.Errorf("%s: %q", how, got)
		}
		if got, err := rdb.MGet(bounded, "test:a").Result(); err == nil {
			t.Errorf("%s, MGet: %q", how, got)
		}
	}
	name.Lead(server)
}

// The usual application user, and a reader whose password occurs in the refusal of the probe.
func TestOrdinaryUsers(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"app on >user ~* +@all -@dangerous", "reader on >user ~* +@all -@write"}})
	for _, user := range []string{"app", "reader"} {
		if user == "app" && !server.Version().AtLeast(7, 0) {
			continue // Redis 6.2 counts CLIENT as dangerous
		}
		for _, protocol := range []int{2, 3} {
			server.Do(t, "SET", "test:a", "old")
			rdb, near := attached(t, &redis.Options{Addr: server.Addr(), Username: user, Password: "user", Protocol: protocol})
			untilHit(t, near, func() { check(t, rdb.Get(t.Context(), "test:a").Err()) })
			server.Do(t, "SET", "test:a", "new")
			if got, err := rdb.Get(goredis.Fresh(t.Context()), "test:a").Result(); got != "new" || err != nil {
				t.Errorf("%s, RESP%d: %q, %v", user, protocol, got, err)
			}
		}
	}
}

// Attach could not find out that the user may not run ROLE, because Redis was unavailable.
func TestFirstReadWithoutROLEAvoidsAReplica(t *testing.T) {
	t.Parallel()
	demoted := redistest.Start(t, redistest.Config{})
	demoted.Do(t, "SET", "test:a", "old")
	demoted.Do(t, "ACL", "SETUSER", "default", "-role")
	demoted.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(ports.ForTest(t).Number))
	name := redistest.StartName(t)
	rdb := redis.NewClient(&redis.Options{Addr: name.Addr()})
	t.Cleanup(func() { _ = rdb.Close() })
	attachWith(t, rdb, nearcache.Options{StartWithoutRedis: true})

	name.Lead(demoted)
	if value, err := rdb.Get(goredis.Fresh(t.Context()), "test:a").Result(); err == nil {
		t.Errorf("a replica has answered a fresh read with %q", value)
	}
}

func TestFreshReadsAvoidROLEWhereItDropsOutput(t *testing.T) {
	t.Parallel()
	for version, wantRole := range map[string]bool{"8.1.6": true, "9.1.0": false} {
		t.Run(version, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			options := optionsOf(server)
			options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return redistest.AsValkey(conn, version), err
			}
			rdb := redis.NewClient(options)
			t.Cleanup(func() { _ = rdb.Close() })
			attachWith(t, rdb, nearcache.Options{RemoteTimeout: slow})
			server.Do(t, "SET", "other:a", "1")
			check(t, rdb.Get(goredis.Fresh(t.Context()), "other:a").Err())
			stats := rdb.Info(t.Context(), "commandstats").Val()
			if sent := strings.Contains(stats, "cmdstat_role"); sent != wantRole {
				t.Errorf("ROLE was sent: %t, want %t", sent, wantRole)
			}
		})
	}
}
