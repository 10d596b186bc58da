package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	internal "github.com/go-nearcache/nearcache/internal/base/relay"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
)

// takeFailing takes one batch, in which the keys under a prefix fail. It returns those.
func (d *driver) takeFailing(prefix string) (batch internal.Batch, failed []string) {
	batch, err := d.store.Take(d.Context(), 1000, func(_ context.Context, own, _ []string) []string {
		for _, key := range own {
			if strings.HasPrefix(key, prefix) {
				failed = append(failed, key)
			} else {
				d.keys = append(d.keys, key)
			}
		}
		return failed
	})
	check(d, err)
	return batch, failed
}

// inserts adds keys to a queue.
var inserts = map[string]string{
	"outbox":   `INSERT INTO nearcache.outbox (key) SELECT $1::text || generate_series(1, $2::int)`,
	"handoffs": `INSERT INTO nearcache.handoffs (claim, key, announced) SELECT id, $1::text || generate_series(1, $2::int), now() FROM nearcache.claims`,
}

func TestFailedKeysHoldUpNoNewKey(t *testing.T) {
	for table, insert := range inserts {
		t.Run(table, func(t *testing.T) {
			const backlog, later = 5000, 300
			pool := database(t)
			d := newDriver(t, pool, "user:")
			run(t, pool, insert, "user:bad", backlog)
			for tried := 0; tried < 2*backlog; {
				batch, failed := d.takeFailing("user:bad")
				if tried += len(failed); len(failed) > 0 && (!batch.Progress || !batch.Failing) {
					t.Fatalf("the relay would pause, or report no failure: %+v", batch)
				}
			}
			run(t, pool, insert, "user:good", 1)
			run(t, pool, insert, "user:bad, later", later) // the good key is no longer a recent one
			d.takeFailing("user:bad")
			d.takeFailing("user:bad")
			if !slices.Contains(d.keys, "user:good1") {
				t.Error("a new key waits for more than one retry")
			}
			eventually(t, "the recovery", func() bool { batch, _ := d.takeFailing("none"); return !batch.Failing })
			if left := count(t, pool, table); left != 0 || len(d.keys) != backlog+later+1 {
				t.Errorf("%d keys were delivered, and %d are left", len(d.keys), left)
			}
		})
	}
}

// The other relay has seen the rows only while they were locked.
func TestAnotherRelayDeliversFailedKeys(t *testing.T) {
	for table, insert := range inserts {
		t.Run(table, func(t *testing.T) {
			pool := database(t)
			failing, other := newDriver(t, pool, "user:"), newDriver(t, pool, "user:")
			run(t, pool, insert, "user:", 600)
			_, err := failing.store.Take(t.Context(), 1000, func(_ context.Context, own, _ []string) []string { check(t, other.take()); return own })
			check(t, err)
			eventually(t, "the delivery", func() bool { check(t, other.take()); return len(other.keys) == 600 })
			eventually(t, "the end of the retries", func() bool { batch, _ := failing.takeFailing("user:"); return !batch.Failing })
		})
	}
}

func TestFailedKeyKeepsOnlyItsOldestRow(t *testing.T) {
	pool := database(t)
	d := newDriver(t, pool, "user:")
	run(t, pool, `INSERT INTO nearcache.outbox (key, announced) SELECT 'user:1', now() - n * interval '1 hour' FROM unnest('{0, 2, 1}'::int[]) n`)
	d.takeFailing("user:")
	if ids := value[[]int64](t, pool, `SELECT array_agg(id) FROM nearcache.outbox`); !slices.Equal(ids, []int64{2}) {
		t.Errorf("the rows %v are left", ids)
	}
}

func TestDeliveryOfOtherKeysIsNoRecovery(t *testing.T) {
	w := newWorld(t)
	client := w.client("user:")
	run(t, w.pool, `INSERT INTO nearcache.claims (prefix) VALUES ('cart:'); SELECT nearcache.announce('cart:1')`)
	w.redis.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~user:*")
	r := relay(t, w.pool, client, source.Options{Logger: quiet})
	eventually(t, "the failure", func() bool { return r.Stats().LastError != nil })
	for i := range uint64(5) {
		run(t, w.pool, `SELECT nearcache.announce('user:1')`)
		var stats source.Stats
		eventually(t, "the delivery", func() bool { stats = r.Stats(); return stats.Delivered > i })
		if stats.LastError == nil {
			t.Error("the relay has recovered, although a key still fails")
		}
	}
	w.redis.Do(t, "ACL", "SETUSER", "default", "allkeys")
	eventually(t, "the recovery", func() bool { return r.Stats().LastError == nil })
	w.awaitEmpty("outbox")
}

// The deletions of a FailSafe cache first write markers. Those of a dead shard must not fail the keys of the others.
func TestDeadShardHoldsUpNoOtherShard(t *testing.T) {
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	w := world{t, database(t), cluster.Nodes()[0]}
	client, err := nearcache.Open(t.Context(), nearcache.Options{
		Redis: rueidis.ClientOption{InitAddress: cluster.Addresses()}, Prefixes: []string{"user:"}, Logger: quiet,
	})
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		cancel()
		_ = client.Close(ctx) // the deletions of the dead shard are pending
	})
	config := w.users()
	config.FailSafe.MaxAge = time.Hour
	_, err = nearcache.New(client, config)
	check(t, err)
	keyOf := map[*redistest.Server]string{}
	for i := 0; len(keyOf) < 3; i++ {
		slot, err := cluster.Slot(t.Context(), fmt.Sprint("user:", i))
		check(t, err)
		owner, err := cluster.Owner(t.Context(), slot)
		check(t, err)
		keyOf[owner] = fmt.Sprint("user:", i)
	}
	for _, node := range cluster.Nodes() {
		node.Do(t, "CONFIG", "SET", "cluster-require-full-coverage", "no")
	}
	good, dead := keyOf[w.redis], cluster.Nodes()[1]
	w.set(good)
	dead.Kill()
	w.redis.Do(t, "ACL", "SETUSER", "default", "-del")
	if err := client.Invalidate(t.Context(), good, keyOf[dead]); !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("Invalidate = %v", err)
	}
	w.redis.Do(t, "ACL", "SETUSER", "default", "+del")
	eventually(t, "the pending deletion on the healthy shard", func() bool { return !w.has(good) })

	w.set(good)
	run(t, w.pool, `SELECT nearcache.announce($1, $2)`, good, keyOf[dead])
	r := relay(t, w.pool, client, brisk)
	eventually(t, "the failure", func() bool { return r.Stats().Failures > 0 })
	if left := value[[]string](t, w.pool, `SELECT array_agg(key) FROM nearcache.outbox`); w.has(good) || !slices.Equal(left, []string{keyOf[dead]}) {
		t.Errorf("the key %s of a healthy shard exists: %t; the outbox has %q", good, w.has(good), left)
	}
}

func TestChangeStaysUntilItIsAnnounced(t *testing.T) {
	for table, c := range map[string]struct{ change, want string }{"outbox": {`UPDATE users SET name = 'new'`, "new"}, "sweeps": {`TRUNCATE users`, "absent"}} {
		t.Run(table, func(t *testing.T) {
			w := newWorld(t)
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			open := func() *nearcache.Client {
				bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), Logger: quiet})
				check(t, err)
				t.Cleanup(func() { check(t, bus.Close(context.WithoutCancel(t.Context()))) })
				return w.open(nearcache.Options{
					Redis: rueidis.ClientOption{InitAddress: []string{w.redis.Addr()}}, Prefixes: []string{"user:"}, Bus: bus, Tracking: nearcache.RequireBus,
				})
			}
			users, err := nearcache.New(open(), w.users())
			check(t, err)
			w.reads(users, "old")
			client := open()
			r := relay(t, w.pool, client, brisk)
			network.Disconnect()
			eventually(t, "the gap", func() bool { return !client.Health().Ready })
			run(t, w.pool, c.change)
			eventually(t, "the failure", func() bool { return errors.Is(r.Stats().LastError, nearcache.ErrPending) })
			if left, stats := count(t, w.pool, table), r.Stats(); left != 1 || stats.Delivered != 0 {
				t.Errorf("%d rows are left: %+v", left, stats)
			}
			network.Connect()
			w.awaitEmpty(table)
			w.reads(users, c.want)
		})
	}
}
