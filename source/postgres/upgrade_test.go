package postgres_test

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// format1 is the first published schema, unchanged.
//
//go:embed testdata/format1.sql
var format1 string

// format2 is the second published schema, unchanged.
//
//go:embed testdata/format2.sql
var format2 string

// format3 is the third published schema, unchanged.
//
//go:embed testdata/format3.sql
var format3 string

func format1Database(t testing.TB) *pgxpool.Pool {
	pool := emptyDatabase(t)
	run(t, pool, format1+usersTable+`; `+watchUsers)
	return pool
}

// A format1Outbox takes rows with the query of format 1's relay.
type format1Outbox struct{ pool *pgxpool.Pool }

func (o format1Outbox) Take(ctx context.Context, limit int, deliver func(context.Context, []source.Change) []source.Change) (taken, delivered int, err error) {
	err = pgx.BeginFunc(ctx, o.pool, func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, `DELETE FROM nearcache.outbox WHERE id IN (
			SELECT id FROM nearcache.outbox ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED) RETURNING key, prefix`, limit)
		changes, err := pgx.CollectRows(rows, pgx.RowToStructByPos[source.Change])
		if taken = len(changes); err == nil && len(deliver(ctx, changes)) > 0 {
			return fmt.Errorf("not all of %d changes were delivered", taken)
		}
		return err
	})
	return taken, taken, err
}

func (format1Outbox) Wait(ctx context.Context) error {
	return background.Pause(ctx, 20*time.Millisecond)
}

// listenAsFormat1 takes the advisory lock of format 1's listening relay.
func listenAsFormat1(t *testing.T, pool *pgxpool.Pool) *pgx.Conn {
	conn, err := pgx.ConnectConfig(t.Context(), pool.Config().ConnConfig)
	check(t, err)
	t.Cleanup(func() { check(t, conn.Close(context.WithoutCancel(t.Context()))) })
	_, err = conn.Exec(t.Context(), `SELECT pg_advisory_lock(1852137842, 'nearcache.outbox'::regclass::oid::int4); LISTEN nearcache`)
	check(t, err)
	return conn
}

func installUntilConverted(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	eventually(t, "the conversion", func() bool {
		check(t, postgres.Install(t.Context(), pool, ""))
		return problems(t, pool) == ""
	})
}

// Each insert must delete its own key, so a single lost row shows. The old relay serves a service that has no new relay.
func TestUpgradeUnderLoad(t *testing.T) {
	w := world{t, format1Database(t), redistest.Start(t, redistest.Config{})}
	run(t, w.pool, `CREATE TABLE carts (id bigint PRIMARY KEY) PARTITION BY HASH (id); CREATE TABLE all_carts PARTITION OF carts FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		SELECT nearcache.watch('carts', 'cart:{id}')`)
	role, asRelay := newRole(t, w.pool, "relay")
	run(t, w.pool, `GRANT SELECT, INSERT, UPDATE, DELETE ON nearcache.outbox TO `+role)

	var commits atomic.Int64
	var writers sync.WaitGroup
	writing, stop := context.WithCancel(t.Context())
	defer writers.Wait()
	defer stop()
	for i := range 4 {
		tables := []string{"users", "carts", "users"}[i%2:] // in both orders, so that locking both at once would deadlock
		writers.Go(func() {
			for writing.Err() == nil {
				id := commits.Add(1)
				err := w.redis.Command(t.Context(), "MSET", fmt.Sprint("user:", id), "old", fmt.Sprint("cart:", id), "old").Error()
				if err == nil {
					_, err = w.pool.Exec(t.Context(), fmt.Sprintf(`INSERT INTO %s VALUES (%[3]d); INSERT INTO %[2]s VALUES (%[3]d)`, tables[0], tables[1], id))
				}
				if err != nil {
					t.Errorf("a writer failed: %v", err)
					return
				}
			}
		})
	}
	work := func() {
		goal := commits.Load() + 100
		eventually(t, "more commits", func() bool { return commits.Load() >= goal })
	}

	work() // a backlog
	old, err := source.Start(format1Outbox{asRelay}, w.client("cart:"), brisk)
	check(t, err)
	t.Cleanup(func() { check(t, old.Close(context.WithoutCancel(t.Context()))) })
	client := w.client("user:")
	relay(t, asRelay, client, brisk)
	eventually(t, "the new relay asks for Install", func() bool { return strings.Contains(client.Health().Reason, "run postgres.Install") })
	installUntilConverted(t, w.pool)
	eventually(t, "the registration", func() bool { return value[int](t, w.pool, `SELECT count(*) FROM nearcache.claims`) == 1 })
	work()
	run(t, w.pool, format1) // an old node restarts
	run(t, w.pool, watchUsers)
	work()
	installUntilConverted(t, w.pool)
	work()
	stop()
	writers.Wait()

	eventually(t, "the outbox is empty", func() bool { return value[int](t, w.pool, `SELECT count(*) FROM nearcache.outbox`) == 0 })
	for _, prefix := range []string{"user:*", "cart:*"} {
		if left, err := w.redis.Command(t.Context(), "KEYS", prefix).AsStrSlice(); len(left) > 0 || err != nil {
			t.Errorf("changes were lost: %q, %v", left, err)
		}
	}
}

func TestOldRelayTakesOnlyWhatItUnderstands(t *testing.T) {
	w := world{t, format1Database(t), redistest.Start(t, redistest.Config{})}
	run(t, w.pool, `SELECT nearcache.watch('users', 'user:{id}', 'ü\000:{id}:profile'); ALTER TABLE users ENABLE ALWAYS TRIGGER nearcache_row; INSERT INTO users VALUES (1)`)
	script, err := postgres.SQL("")
	check(t, err)
	run(t, w.pool, script)
	if !value[bool](t, w.pool, `SELECT tgenabled = 'A' AND tgqual IS NOT NULL FROM pg_trigger WHERE tgname = 'nearcache_row'`) {
		t.Error("the row trigger was not converted, or has lost its state")
	}
	listener := listenAsFormat1(t, w.pool)
	takes := func(statement string, want ...source.Change) {
		t.Helper()
		run(t, w.pool, statement)
		var got []source.Change
		_, _, err := format1Outbox{w.pool}.Take(t.Context(), 10, func(_ context.Context, changes []source.Change) []source.Change { got = changes; return nil })
		slices.SortFunc(got, func(a, b source.Change) int { return strings.Compare(a.Key, b.Key) })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("after %s the old relay took %v, %v, want %v", statement, got, err, want)
		}
	}
	keys := []source.Change{{Key: "user:1"}, {Key: `ü\000:1:profile`}}
	takes(`SELECT`, keys...)
	takes(`DELETE FROM users`, keys...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = listener.WaitForNotification(ctx)
	check(t, err)
	takes(`TRUNCATE users`, source.Change{Key: "user:", Prefix: true})
	w.register(w.client("user:"))
	takes(`TRUNCATE users`)
}

// takeAsFormat2 delivers one batch with the functions that the relay of format 2 calls, and returns the claimed keys.
func takeAsFormat2(t *testing.T, pool *pgxpool.Pool, held []int64) []string {
	return value[[]string](t, pool, `WITH batch AS (
			SELECT array_agg(key) FILTER (WHERE is_claimed AND NOT prefix) AS delivered, array_agg(key) AS keys, array_agg(prefix) AS prefixes, array_agg(announced) AS times,
				array_agg(claim) AS claims, array_agg(CASE WHEN is_claimed AND NOT prefix THEN 'delivered' ELSE 'skipped' END) AS outcomes
			FROM nearcache.relay_take($1, 0, 1000))
		SELECT delivered FROM batch, nearcache.relay_settle($1, keys, prefixes, times, claims, outcomes)`, held)
}

// Undelivered changes wait in every table that the format has, and one transaction stays open during the upgrade.
func TestUpgradeLosesNoUndeliveredChange(t *testing.T) {
	for format, schema := range map[string]string{"format 1": format1, "format 2": format2, "format 3": format3} {
		t.Run(format, func(t *testing.T) {
			w := world{t, emptyDatabase(t), redistest.Start(t, redistest.Config{})}
			installer, asInstaller := newRole(t, w.pool, "installer") // a superuser upgrades
			run(t, w.pool, `GRANT CREATE ON DATABASE `+w.pool.Config().ConnConfig.Database+` TO `+installer)
			run(t, asInstaller, schema)
			run(t, w.pool, usersTable+`; CREATE TABLE teams (id int); SELECT nearcache.watch('teams', 'team:{id}'); `+watchUsers)
			check(t, w.redis.Command(t.Context(), "EVAL", `for i = 1, 1500 do redis.call('MSET', 'user:' .. i, '', 'cart:' .. i, '') end return 1`, "0").Error())
			w.set("user:late", "team:1", "page:1", "lagging:1")
			late := begin(t, w.pool, `SELECT nearcache.announce('user:late')`)
			run(t, w.pool, `SELECT nearcache.announce('lagging:1'); SELECT nearcache.announce('cart:' || n) FROM generate_series(1, 1500) n`)
			client, config := w.client("user:", "cart:", "team:", "page:", "lagging:"), w.users()
			config.Prefix, config.SourceLag = "lagging:", time.Minute
			_, err := nearcache.New(client, config)
			check(t, err)
			if schema != format1 {
				run(t, w.pool, `SELECT nearcache.relay_register('{lagging:}', '{lag}')`)
				takeAsFormat2(t, w.pool, value[[]int64](t, w.pool, `SELECT nearcache.relay_register('{user:}', '{""}')`))
				if got := value[string](t, w.pool, `SELECT (SELECT count(*) FROM nearcache.handoffs) || ' ' || count(*) FROM nearcache.unclaimed`); got != "1 999" {
					t.Fatalf("the numbers of handoffs and unclaimed changes are %s", got)
				}
			}
			run(t, w.pool, `INSERT INTO users SELECT generate_series(1, 1500); TRUNCATE teams; SELECT nearcache.announce_prefix('page:')`)

			installUntilConverted(t, w.pool)
			role, asRelay := newRole(t, w.pool, "relay")
			run(t, w.pool, `GRANT SELECT, INSERT, UPDATE, DELETE ON nearcache.outbox TO `+role)
			relay(t, asRelay, client, brisk)
			w.awaitEmpty("outbox", "unclaimed", "handoffs", "outbox", "sweeps")
			check(t, late.Commit(t.Context()))
			eventually(t, "the late change", func() bool { return !w.has("user:late") })
			left, err := w.redis.Command(t.Context(), "KEYS", "*").AsStrSlice()
			if left = slices.DeleteFunc(left, func(key string) bool { return strings.Contains(key, l2.ReservedPrefix) }); len(left) > 0 || err != nil {
				t.Errorf("changes were lost: %q, %v", left, err)
			}
			run(t, asRelay, `SELECT nearcache.relay_poll('{}', 'old', '1 second')`) // a function of the installer that reads a new table
			if format := value[int](t, w.pool, `SELECT nearcache.schema_format()`); format != 4 {
				t.Errorf("the format is %d", format)
			}
		})
	}
}

// Without any new relay, one of format 2 still gets the unclaimed changes of its claims, and still expires the others.
func TestFormat2RelayAloneOnTheNewSchema(t *testing.T) {
	pool := database(t)
	park(t, pool, "cart:", 2500, "1 minute")
	park(t, pool, "other:", 10, "2 hours")
	held := value[[]int64](t, pool, `SELECT nearcache.relay_register('{cart:}', '{""}')`)
	run(t, pool, `SELECT nearcache.relay_status($1)`, held)
	if n := value[int](t, pool, `SELECT count(*) FROM nearcache.unclaimed`); n != 2500 {
		t.Errorf("%d unclaimed changes are left, want those that have not expired", n)
	}
	delivered := 0
	eventually(t, "a poll without work", func() bool {
		hasWork := value[bool](t, pool, `SELECT has_work FROM nearcache.relay_poll($1, 'old', '1 hour')`, held)
		if hasWork {
			delivered += len(takeAsFormat2(t, pool, held))
		}
		return !hasWork
	})
	run(t, pool, `SELECT nearcache.announce_prefix('cart:')`)
	takeAsFormat2(t, pool, held)
	if prefix := value[string](t, pool, `SELECT prefix FROM nearcache.relay_take_sweep($1, 'old', '1 hour')`, held); delivered != 2500 || prefix != "cart:" {
		t.Errorf("the relay got %d keys and the prefix %q", delivered, prefix)
	}
}

// A relay keeps to its claims before the migration has run, and goes on when an old node's Install has replaced functions.
func TestRelayBeforeAndAfterTheMigration(t *testing.T) {
	for format, schema := range map[string]string{"format 2": format2, "format 3": format3} {
		t.Run(format, func(t *testing.T) { relayThroughMigration(t, schema) })
	}
}

func relayThroughMigration(t *testing.T, schema string) {
	w := world{t, emptyDatabase(t), redistest.Start(t, redistest.Config{})}
	run(t, w.pool, schema+usersTable+`; `+watchUsers)
	client := w.client("user:")
	relay(t, w.pool, client, brisk)
	asksForInstall := func() bool {
		return strings.Contains(strings.Join(client.Health().Source.Problems, ""), "run postgres.Install")
	}
	delivers := func() {
		t.Helper()
		w.set("user:1", "user:2", "jobs:1")
		run(t, w.pool, `SELECT nearcache.announce('jobs:1', 'user:1')`)
		eventually(t, "the key", func() bool { return !w.has("user:1") })
		run(t, w.pool, `TRUNCATE users`)
		eventually(t, "the sweep", func() bool { return !w.has("user:2") })
		w.awaitEmpty("outbox", "sweeps")
		if !w.has("jobs:1") {
			t.Error("a key outside the claims was deleted")
		}
	}
	eventually(t, "the request for Install", asksForInstall)
	delivers()
	eventually(t, "readiness before the migration", func() bool {
		health := client.Health()
		return health.Ready && health.Serving && asksForInstall()
	})
	check(t, postgres.Install(t.Context(), w.pool, ""))
	eventually(t, "the new format", func() bool { return !asksForInstall() })
	delivers()
	run(t, w.pool, schema)
	delivers()
}

// A table that a long transaction is writing keeps its old triggers, and they work.
func TestBusyTableIsConvertedLater(t *testing.T) {
	w := world{t, format1Database(t), redistest.Start(t, redistest.Config{})}
	long, err := w.pool.Begin(t.Context())
	check(t, err)
	defer func() { _ = long.Rollback(t.Context()) }() // after a failure
	_, err = long.Exec(t.Context(), `INSERT INTO users VALUES (1, NULL, 'old')`)
	check(t, err)
	script, err := postgres.SQL("")
	check(t, err)
	run(t, w.pool, script)
	check(t, long.Commit(t.Context()))

	client := w.client("user:")
	users, err := nearcache.New(client, w.users())
	check(t, err)
	relay(t, w.pool, client, brisk)
	w.awaitEmpty("outbox")
	w.reads(users, "old")
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	w.reads(users, "new")
	eventually(t, "the report", func() bool { return strings.Contains(client.Health().Reason, "triggers of an earlier release") })
	installUntilConverted(t, w.pool)
}

// The relay of format 3 takes and sweeps with these functions. A new relay finishes what it leaves.
func TestFormat3RelayBesideANewOne(t *testing.T) {
	pool := emptyDatabase(t)
	run(t, pool, format3+usersTable+`; `+watchUsers+`; INSERT INTO users SELECT generate_series(1, 600)`)
	held := value[[]int64](t, pool, `SELECT nearcache.relay_claim('{user:}', '{""}')`)
	old := begin(t, pool, `SELECT nearcache.relay_settle('{1}', array_agg(key), array_agg(prefix), array_agg(announced),
			array_agg(claim), array_agg('delivered'::text))
		FROM nearcache.relay_remove('outbox', '{1}', (nearcache.relay_scan('outbox', '{1}', 0, NULL, 0, 100)).ids)`)
	check(t, postgres.Install(t.Context(), pool, ""))
	d := newDriver(t, pool, "user:")
	check(t, d.take())
	check(t, old.Commit(t.Context()))
	d.drain()
	if len(d.keys) != 500 {
		t.Errorf("the new relay has delivered %d keys", len(d.keys))
	}
	run(t, pool, `TRUNCATE users; INSERT INTO users VALUES (0); SELECT nearcache.relay_problems()`)
	d.await("user:0")
	run(t, pool, `SELECT nearcache.relay_save_sweep(id, 'old', NULL, '0')
		FROM nearcache.relay_lease_sweep($1, 'old', '1 hour', '{1}')`, held)
	d.drain()
}

// Install succeeds while a transaction holds the outbox. A later run adds the column, and an old node's Install keeps it.
func TestBusyOutboxIsUpgradedLater(t *testing.T) {
	for format, schema := range map[string]string{"format 1": format1, "format 2": format2, "format 3": format3} {
		t.Run(format, func(t *testing.T) {
			const products = 1200
			const files = `SELECT pg_relation_filenode('nearcache.outbox') || ' ' || pg_relation_filenode('nearcache.unclaimed')`
			pool := emptyDatabase(t)
			run(t, pool, schema)
			dump := begin(t, pool, `LOCK nearcache.outbox IN ACCESS SHARE MODE`)
			check(t, postgres.Install(t.Context(), pool, ""))
			s := shopIn(t, pool, products)
			d := s.relay()
			wantProblems := func(want int) {
				t.Helper()
				status, err := d.store.Status(t.Context())
				if err != nil || len(status.Problems) != want {
					t.Fatalf("the problems are %q, %v, want %d", status.Problems, err, want)
				}
			}
			wantProblems(1)
			run(t, pool, `UPDATE prices SET id = id`)
			s.take(d)
			check(t, dump.Commit(t.Context()))

			before := value[string](t, pool, files)
			script, err := postgres.SQL("")
			check(t, err)
			eventually(t, "the column", func() bool { // autovacuum may hold the outbox
				run(t, pool, script)
				return value[bool](t, pool, `SELECT nearcache.outbox_is_current()`)
			})
			wantProblems(0)
			if value[string](t, pool, files) != before {
				t.Error("the upgrade has rewritten a table")
			}
			s.drain(d, "outbox", products)

			clear(s.first)
			run(t, pool, schema)
			run(t, pool, inExceptionBlock)
			s.drain(d, "outbox", 1)

			begin(t, pool, `SELECT nearcache.announce('user:1')`)
			if !value[bool](t, pool, `SELECT nearcache.upgrade_outbox()`) {
				t.Error("the upgrade of a current outbox has waited for a writer")
			}
		})
	}
}

// The installer is the schema's owner or a member of it. One watched table is hidden from it, and one is dropped.
func TestFormat3InstallerCanUpgrade(t *testing.T) {
	for _, isMember := range []bool{false, true} {
		pool := emptyDatabase(t)
		owner, asInstaller := newRole(t, pool, "owner")
		run(t, pool, `GRANT CREATE ON DATABASE `+pool.Config().ConnConfig.Database+` TO `+owner)
		run(t, asInstaller, format3)
		run(t, pool, usersTable+`; `+watchUsers+`; DROP TABLE users; CREATE SCHEMA hidden;
			CREATE TABLE hidden.teams (id int); SELECT nearcache.watch('hidden.teams', 'team:{id}')`)
		if isMember {
			member, asMember := newRole(t, pool, "member")
			run(t, pool, `GRANT `+owner+` TO `+member)
			asInstaller = asMember
		}
		check(t, postgres.Install(t.Context(), asInstaller, ""))
		if !value[bool](t, pool, `SELECT nearcache.outbox_is_current()`) {
			t.Error("the outbox was not upgraded")
		}
	}
}
