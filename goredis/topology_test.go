package goredis_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// One line does for a cluster and a ring as well: reads come from memory, and every kind of own write is read.
func TestClusterAndRing(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	shards := make(map[string]string)
	for _, name := range []string{"a", "b"} {
		shards[name] = redistest.Start(t, redistest.Config{}).Addr()
	}
	for name, rdb := range map[string]redis.UniversalClient{
		"cluster": redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1]}),
		"ring":    redis.NewRing(&redis.RingOptions{Addrs: shards}),
	} {
		t.Run(name, func(t *testing.T) {
			defer rdb.Close()
			near := attach(t, rdb)
			ctx := t.Context()
			writes := []func(key, value string) error{
				func(key, value string) error { return rdb.Set(ctx, key, value, 0).Err() },
				func(key, value string) error {
					return rdb.Watch(ctx, func(tx *redis.Tx) error {
						_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, key, value, 0).Err() })
						return err
					}, key)
				},
				func(key, value string) error {
					_, err := rdb.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, key, value, 0).Err() })
					return err
				},
			}
			for i := range 10 { // of several servers
				key := fmt.Sprint("test:", i)
				for n, write := range writes {
					check(t, write(key, fmt.Sprint(n)))
					untilHit(t, near, func() {
						if got, err := rdb.Get(ctx, key).Result(); got != fmt.Sprint(n) || err != nil {
							t.Fatalf("%s after write %d: %q, %v", key, n, got, err)
						}
					})
				}
			}
			var read []*redis.StringCmd
			_, err := rdb.Pipelined(context.WithoutCancel(ctx), func(p redis.Pipeliner) error {
				for i := range 10 {
					read = append(read, p.Get(ctx, fmt.Sprint("test:", i)))
				}
				return nil
			})
			check(t, err)
			for _, cmd := range read {
				if cmd.Val() != "2" {
					t.Errorf("%v", cmd)
				}
			}
		})
	}
}

// Attach creates no node of a cluster client. So later OnNewNode hooks see every node, and the cluster may be unavailable.
func TestClusterNodesAreLeftToTheClient(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow})
	defer rdb.Close()
	near := attachWith(t, rdb, nearcache.Options{RemoteTimeout: slow})
	var seen counting
	rdb.OnNewNode(func(node *redis.Client) { node.AddHook(&seen) })
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	if seen.commands.Load() == 0 {
		t.Error("the hook of the nodes saw no command")
	}
	bounded := goredis.MaxStaleness(ctx, time.Minute) // which needs an identified node
	untilHit(t, near, func() { check(t, rdb.Get(bounded, "test:k").Err()) })

	hidden := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow})
	defer hidden.Close()
	hook, err := goredis.NewHook(near.Client())
	check(t, err)
	hidden.AddHook(hook)
	untilHit(t, near, func() { check(t, hidden.Get(ctx, "test:none").Err(), redis.Nil) })

	unavailable := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{fmt.Sprint("127.0.0.1:", ports.ForTest(t).Number)}})
	defer unavailable.Close()
	attachWith(t, unavailable, nearcache.Options{StartWithoutRedis: true})
}

// A miss follows a redirection at once, as a single command does. A pipeline would wait for the backoff.
func TestMissFollowsARedirectionAtOnce(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow, MinRetryBackoff: time.Hour, MaxRetryBackoff: time.Hour})
	defer rdb.Close()
	attachWith(t, rdb, nearcache.Options{RemoteTimeout: slow})
	direct := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow, MaxRedirects: -1})
	defer direct.Close()
	attachWith(t, direct, nearcache.Options{RemoteTimeout: slow})
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	owner, err := rdb.MasterForKey(ctx, "test:k")
	check(t, err)
	slot, ownerID := owner.ClusterKeySlot(ctx, "test:k").Val(), owner.ClusterMyID(ctx).Val()
	others := slices.DeleteFunc(slices.Clone(cluster.Nodes()), func(node *redistest.Server) bool { return node.Addr() == owner.Options().Addr })
	target := plainClient(t, others[0])
	check(t, target.Do(ctx, "CLUSTER", "SETSLOT", slot, "IMPORTING", ownerID).Err())
	check(t, owner.Do(ctx, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.ClusterMyID(ctx).Val()).Err())
	for _, value := range []string{"a", "b"} {
		if value == "a" {
			check(t, rdb.Set(ctx, "test:k", value, 0).Err())
		} else { // unseen by the hook
			_, err := target.Pipelined(ctx, func(p redis.Pipeliner) error { p.Do(ctx, "ASKING"); return p.Set(ctx, "test:k", value, 0).Err() })
			check(t, err)
		}
		if got, err := rdb.Get(ctx, "test:k").Result(); got != value || err != nil {
			t.Fatalf("read %q, %v, want %q", got, err, value)
		}
	}
	check(t, owner.ConfigResetStat(ctx).Err())
	if got, err := direct.Get(ctx, "test:k").Result(); !redis.HasErrorPrefix(err, "ASK ") {
		t.Errorf("a client that follows no redirection read %q, %v", got, err)
	}
	if stats := owner.InfoMap(ctx, "commandstats").Item("Commandstats", "cmdstat_get"); !strings.Contains(stats, "rejected_calls=1,") {
		t.Errorf("that client did not send its read exactly once: %s", stats)
	}
}

// A client whose reads hit sees no redirection while a node loses its slots. It must still find their new owner once the node is removed.
func TestClientThatOnlyHitsSurvivesScaleIn(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	staying := cluster.Nodes()[0]
	leaving, err := cluster.AddPrimary(ctx)
	check(t, err)
	slot, err := cluster.Slot(ctx, "test:k")
	check(t, err)
	check(t, cluster.MigrateSlot(ctx, slot, leaving))
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{staying.Addr()}, ReadTimeout: slow, ClusterStateReloadInterval: time.Hour})
	defer rdb.Close()
	near := attachWith(t, rdb, nearcache.Options{RemoteTimeout: slow})
	check(t, rdb.Set(ctx, "test:k", "a", 0).Err())
	untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })

	check(t, cluster.MigrateSlot(ctx, slot, staying))
	check(t, cluster.Remove(ctx, leaving))
	testutil.Eventually(t, "a write reaches the new owner", func() bool { return rdb.Set(ctx, "test:k", "b", 0).Err() == nil })
	if got, err := rdb.Get(ctx, "test:k").Result(); got != "b" || err != nil {
		t.Errorf("read %q, %v", got, err)
	}
}

// With the dynamic resolver, go-redis may refuse MGET and EXISTS in a pipeline. A single one must not fail because questions go with it.
func TestMissThatCannotBePipelined(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	newClient := func() *redis.ClusterClient {
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses(), ReadTimeout: slow})
		t.Cleanup(func() { _ = rdb.Close() })
		rdb.SetCommandInfoResolver(rdb.NewDynamicResolver())
		return rdb
	}
	known, hidden := newClient(), newClient()
	near := attachWith(t, known, nearcache.Options{RemoteTimeout: slow})
	hook, err := goredis.NewHook(near.Client())
	check(t, err)
	hidden.AddHook(hook)
	for name, rdb := range map[string]*redis.ClusterClient{"Attach": known, "NewHook": hidden} {
		key := "test:{" + name + "}"
		for _, value := range []string{"old", "new"} {
			check(t, rdb.Set(ctx, key, value, 0).Err())
			if got, err := rdb.MGet(ctx, key, key+"absent").Result(); err != nil || !slices.Equal(got, []any{value, nil}) {
				t.Errorf("%s: MGET returned %v, %v", name, got, err)
			}
			if got, err := rdb.Exists(ctx, key).Result(); got != 1 || err != nil {
				t.Errorf("%s: EXISTS returned %v, %v", name, got, err)
			}
			untilHit(t, near, func() { check(t, rdb.Get(ctx, key).Err()) })
		}
	}
}

// A plain client for a node of a cluster is refused with the line to write, whoever opens the memory.
func TestNodeOfCluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	rdb := redis.NewClient(&redis.Options{Addr: cluster.Addresses()[0]})
	defer rdb.Close()
	refused := func(err error) {
		t.Helper()
		for _, part := range []string{"redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{\"" + cluster.Addresses()[0] + "\"}})", "IsClusterMode"} {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("%v does not say %q", err, part)
			}
		}
	}
	_, err := goredis.Attach(t.Context(), rdb, "test:")
	refused(err)
	client, err := nearcache.Open(t.Context(), nearcache.Options{Redis: rueidis.ClientOption{InitAddress: cluster.Addresses()}, Prefixes: []string{"test:"}, RemoteTimeout: slow})
	check(t, err)
	defer client.Close(context.WithoutCancel(t.Context()))
	_, err = goredis.AttachTo(client, rdb)
	refused(err)

	universal := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: cluster.Addresses()[:1], IsClusterMode: true})
	defer universal.Close()
	attach(t, universal)
}

// Connections of go-redis may lead to a server that has been demoted and answers all the same. No read that memory stands for gets its answer from there, also when
// nearcache can ask nobody.
func TestDemotedServer(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old := redistest.Start(t, redistest.Config{})
	next, err := redistest.RunReplica(ctx, old, redistest.Config{})
	check(t, err)
	defer next.Close()
	name := redistest.StartName(t, old)
	rdb, _ := attached(t, &redis.Options{Addr: name.Addr(), ReadTimeout: 200 * time.Millisecond, MaxRetries: -1})
	testutil.Eventually(t, "a write within the short timeout", func() bool { // which makes the connection
		return rdb.MSet(ctx, "test:a", "old", "test:b", "old", "other", "old").Err() == nil
	})
	check(t, next.Command(ctx, "REPLICAOF", "NO", "ONE").Error())
	check(t, old.Command(ctx, "REPLICAOF", "127.0.0.1", strconv.Itoa(ports.ForTest(t).Number)).Error()) // where nobody is
	check(t, next.Command(ctx, "MSET", "test:a", "new", "test:b", "new").Error())

	fresh := goredis.Fresh(ctx)
	reads := func() (all []string) {
		all = append(all, rdb.Get(fresh, "test:a").Val(), fmt.Sprint(rdb.MGet(fresh, "test:a", "test:b").Val()))
		var a, b *redis.StringCmd
		_, _ = rdb.Pipelined(fresh, func(p redis.Pipeliner) error {
			a, _, b = p.Get(fresh, "test:a"), p.Get(fresh, "other"), p.Get(fresh, "test:b")
			return nil
		})
		for _, cmd := range []*redis.StringCmd{a, b} {
			value, err := cmd.Result()
			if err != nil {
				value = ""
			}
			all = append(all, value)
		}
		return all
	}
	name.Lead() // to nobody
	name.Cut(next)
	for range 3 {
		if got := reads(); slices.Contains(got, "old") || strings.Contains(got[1], "old") {
			t.Errorf("read %q from a demoted server", got)
		}
	}
	name.Lead(next)
	for deadline := time.Now().Add(testutil.Patience); ; <-time.After(time.Millisecond) {
		got := reads()
		if slices.Contains(got, "old") || strings.Contains(got[1], "old") || time.Now().After(deadline) {
			t.Fatalf("read %q where the new primary holds new values", got)
		}
		if slices.Equal(got, []string{"new", "[new new]", "new", "new"}) {
			return
		}
	}
}

// go-redis keeps the client of a node that its slot map omits, such as a replica that is down. That client needs the
// hook too, because OnNewNode does not report it again.
func TestNodeOutsideTheSlotMapGetsTheHook(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	spare, err := cluster.AddPrimary(ctx)
	check(t, err)
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{spare.Addr()}, ReadTimeout: slow})
	defer rdb.Close()
	check(t, rdb.Ping(ctx).Err())
	near := attachWith(t, rdb, patient)

	slot, err := cluster.Slot(ctx, "test:k")
	check(t, err)
	check(t, cluster.MigrateSlot(ctx, slot, spare))
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	bounded := goredis.MaxStaleness(ctx, time.Minute) // which hits only if the node's hook has seen the miss
	untilHit(t, near, func() { check(t, rdb.Get(bounded, "test:k").Err()) })
}

// A cluster in another container announces 127.0.0.1, but only the container's name leads to it.
func TestClusterThatAnnouncesLoopback(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	_, port, _ := net.SplitHostPort(cluster.Addresses()[0])
	for name, test := range map[string]struct {
		hosts     []string
		reachable string
	}{
		"one host":              {[]string{"container"}, "container"},
		"a host is down":        {[]string{"absent", "container"}, "container"},
		"a loopback host stays": {[]string{"absent", "127.0.0.1"}, "127.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			options := &redis.ClusterOptions{ReadTimeout: slow, DialerRetries: 1}
			for _, host := range test.hosts {
				options.Addrs = append(options.Addrs, net.JoinHostPort(host, port))
			}
			options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				host, port, _ := net.SplitHostPort(address)
				if host != test.reachable {
					return nil, syscall.ECONNREFUSED
				}
				return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:"+port)
			}
			rdb := redis.NewClusterClient(options)
			defer rdb.Close()
			near := attachWith(t, rdb, patient)
			bounded := goredis.MaxStaleness(t.Context(), time.Minute) // which needs an identified node
			for i := range 10 {
				key := fmt.Sprint("test:", i)
				check(t, rdb.Set(bounded, key, "v", 0).Err())
				untilHit(t, near, func() { check(t, rdb.Get(bounded, key).Err()) })
			}
		})
	}
}
