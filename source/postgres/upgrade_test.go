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
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// format1 is the schema of a33135f, unchanged.
//
//go:embed testdata/format1.sql
var format1 string

func format1Database(t testing.TB) *pgxpool.Pool {
	pool := emptyDatabase(t)
	run(t, pool, format1+usersTable+`; `+watchUsers)
	return pool
}

// A format1Outbox takes rows with the query of a33135f's relay.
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

// listenAsFormat1 takes the advisory lock of a33135f's listening relay.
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
