package postgres_test

import (
	"context"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// Another service's relay takes every change, and deletes its keys in another Redis database.
func TestChangeReachesItsOwnService(t *testing.T) {
	for name, c := range map[string]struct{ change, want string }{
		"key":      {`UPDATE users SET name = 'new'`, "new"},
		"TRUNCATE": {`TRUNCATE users`, "absent"},
		"prefix":   {`SELECT nearcache.unwatch('users'); DELETE FROM users; SELECT nearcache.announce_prefix('user:')`, "absent"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			accounts := w.client("user:")
			users, err := nearcache.New(accounts, w.users())
			check(t, err)
			w.register(accounts)
			w.reads(users, "old")
			eventually(t, "the stored item", func() bool { return w.has("user:1") })

			otherDatabase := rueidis.ClientOption{InitAddress: []string{w.redis.Addr()}, SelectDB: 1}
			relay(t, w.pool, w.open(nearcache.Options{Redis: otherDatabase, Prefixes: []string{"order:"}}), brisk)
			run(t, w.pool, c.change)
			w.awaitEmpty("outbox", "sweeps WHERE claim IS NULL")

			relay(t, w.pool, accounts, brisk)
			w.awaitEmpty("handoffs", "sweeps")
			if got, err := users.Get(t.Context(), "1", nearcache.Fresh()); got != c.want || err != nil {
				t.Errorf("Get = %q, %v, want %q", got, err, c.want)
			}
		})
	}
}

// A service gets no key of a later template, which its ACL may deny.
func TestOnlyRunningServicesGetTheirOwnKeys(t *testing.T) {
	w := newWorld(t)
	run(t, w.pool, `INSERT INTO nearcache.claims (prefix, renewed) VALUES
			('running:', now() - interval '1 minute'), ('stopped:', now() - interval '181 seconds'), ('manual:', DEFAULT);
		SELECT nearcache.watch('users', 'running:{id}', 'stopped:{id}', 'manual:{id}', 'user:{id}');
		UPDATE users SET name = 'new'`)
	store := w.register(w.client("user:"))
	_, err := store.Take(t.Context(), 10, func(context.Context, []string, []string) []string { return nil })
	check(t, err)

	got := value[string](t, w.pool, `SELECT coalesce(string_agg(key, ' '), '') FROM nearcache.handoffs`)
	if got != "running:1" {
		t.Errorf("the handoffs are %q, want running:1", got)
	}
}

func TestStoppedPlainServiceLeavesNoAlarmAndNoRows(t *testing.T) {
	w := newWorld(t)
	w.register(w.client("user:"))
	orders := w.client("order:")
	first := relay(t, w.pool, orders, brisk)
	run(t, w.pool, `UPDATE users SET name = 'new'; TRUNCATE users`)
	w.awaitEmpty("outbox", "sweeps WHERE claim IS NULL")
	check(t, first.Close(t.Context()))
	if count(t, w.pool, "handoffs") == 0 || count(t, w.pool, "sweeps") == 0 {
		t.Fatal("the key and the sweep do not wait for the stopped service")
	}

	run(t, w.pool, `UPDATE nearcache.handoffs SET announced = now() - interval '1 minute';
		UPDATE nearcache.sweeps SET announced = now() - interval '1 minute'`)
	status, err := w.register(orders).Status(t.Context())
	if err != nil || len(status.Problems) > 0 || status.Unclaimed > 0 || !status.Oldest.IsZero() {
		t.Errorf("Status = %+v, %v", status, err)
	}

	run(t, w.pool, `UPDATE nearcache.claims SET renewed = now() - interval '61 minutes' WHERE prefix = 'user:'`)
	relay(t, w.pool, orders, brisk)
	w.awaitEmpty("handoffs", "sweeps")
}
