package postgres_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/source/postgres"
)

// shortenedTables returns the tables whose locks a standby replays, and that VACUUM may shorten.
func shortenedTables(t *testing.T, pool *pgxpool.Pool) []string {
	t.Helper()
	return value[[]string](t, pool, `SELECT array_agg(relname::text ORDER BY relname) FROM pg_class
		WHERE relnamespace = 'nearcache'::regnamespace AND relkind = 'r' AND relpersistence = 'p'
			AND ('vacuum_truncate=off' = ANY (reloptions)) IS NOT TRUE`)
}

// Shortening a table takes the exclusive lock that cancels a backup on a standby.
func TestVacuumShortensTheOutboxOnlyOnRequest(t *testing.T) {
	pool := database(t)
	size := func() int { return value[int](t, pool, `SELECT pg_relation_size('nearcache.outbox')`) }
	passBy(t, pool, 5000)
	peak := size()
	eventually(t, "the removal of the dead rows", func() bool { // a snapshot may still see them
		run(t, pool, `VACUUM nearcache.outbox`)
		return value[bool](t, pool, `SELECT relallvisible = relpages FROM pg_class WHERE oid = 'nearcache.outbox'::regclass`)
	})
	if size() != peak {
		t.Errorf("VACUUM has shortened the outbox from %d to %d bytes", peak, size())
	}
	eventually(t, "the manual's remedy", func() bool {
		run(t, pool, `VACUUM (TRUNCATE) nearcache.outbox`)
		return size() == 0
	})
}

func TestInstallTurnsTruncationOffInEveryFormat(t *testing.T) {
	for format, schema := range map[string]string{"new": "", "format 1": format1, "format 2": format2, "format 3": format3} {
		pool := emptyDatabase(t)
		run(t, pool, schema)
		check(t, postgres.Install(t.Context(), pool, ""))
		if tables := shortenedTables(t, pool); len(tables) > 0 {
			t.Errorf("%s: VACUUM shortens %q", format, tables)
		}
	}
}

// The outbox has a writer and a backup, and a manual VACUUM holds the handoffs for a while.
func TestTruncationIsTurnedOffInABusySchema(t *testing.T) {
	pool := database(t)
	run(t, pool, `ALTER TABLE nearcache.outbox RESET (vacuum_truncate); ALTER TABLE nearcache.handoffs RESET (vacuum_truncate);
		ALTER TABLE nearcache.sweeps SET (vacuum_truncate = on); CREATE TABLE nearcache.mine ()`)
	begin(t, pool, `LOCK nearcache.outbox IN ACCESS SHARE MODE; SELECT nearcache.announce('user:1')`)
	vacuum := begin(t, pool, `LOCK nearcache.handoffs IN SHARE UPDATE EXCLUSIVE MODE`)
	check(t, postgres.Install(t.Context(), pool, ""))
	if tables := shortenedTables(t, pool); !slices.Equal(tables, []string{"handoffs", "mine", "sweeps"}) {
		t.Errorf("VACUUM shortens %q", tables)
	}

	check(t, vacuum.Commit(t.Context()))
	script, err := postgres.SQL("")
	check(t, err)
	migration := begin(t, pool, `SET LOCAL lock_timeout = '7s'; `+script)
	var timeout string
	check(t, migration.QueryRow(t.Context(), `SHOW lock_timeout`).Scan(&timeout))
	check(t, migration.Commit(t.Context()))
	if tables := shortenedTables(t, pool); !slices.Equal(tables, []string{"mine", "sweeps"}) || timeout != "7s" {
		t.Errorf("after the migration, VACUUM shortens %q, and lock_timeout is %s", tables, timeout)
	}
}

// resetTruncation gives all tables the setting of an earlier release.
func resetTruncation(t *testing.T, pool *pgxpool.Pool) {
	run(t, pool, value[string](t, pool, `SELECT string_agg(format('ALTER TABLE %s RESET (vacuum_truncate)', oid::regclass), ';')
		FROM pg_class WHERE relnamespace = 'nearcache'::regnamespace AND relkind = 'r'`))
}

func TestInstallBesideAVacuumMeetsTheStatementTimeout(t *testing.T) {
	pool := database(t)
	resetTruncation(t, pool)
	begin(t, pool, `LOCK ONLY nearcache.outbox, nearcache.handoffs IN SHARE UPDATE EXCLUSIVE MODE`)
	config := pool.Config()
	config.ConnConfig.RuntimeParams["statement_timeout"] = "3s"
	installer, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	defer installer.Close()

	check(t, postgres.Install(t.Context(), installer, ""))
	if tables := shortenedTables(t, pool); !slices.Equal(tables, []string{"handoffs", "outbox"}) {
		t.Errorf("VACUUM shortens %q", tables)
	}
	script, err := postgres.SQL("")
	check(t, err)
	_, err = installer.Exec(t.Context(), script)
	check(t, err)
}

// Other nodes' calls of Install and watch would wait for the advisory lock, until their statement_timeout.
func TestInstallWaitsForAVacuumWithoutItsAdvisoryLock(t *testing.T) {
	pool := database(t)
	resetTruncation(t, pool)
	tables := "nearcache." + strings.Join(shortenedTables(t, pool), ", nearcache.")
	vacuum := begin(t, pool, `LOCK `+tables+` IN SHARE UPDATE EXCLUSIVE MODE`)
	installed := make(chan error, 1)
	go func() { installed <- postgres.Install(t.Context(), pool, "") }()
	var locks []string
	eventually(t, "the wait for the vacuum", func() bool {
		locks = value[[]string](t, pool, `SELECT array_agg(locktype) FROM pg_locks
			WHERE pid IN (SELECT pid FROM pg_locks WHERE NOT granted AND mode = 'ShareUpdateExclusiveLock')`)
		return len(locks) > 0
	})
	if slices.Contains(locks, "advisory") {
		t.Error("Install holds its advisory lock")
	}
	check(t, vacuum.Commit(t.Context()))
	check(t, <-installed)
}

func TestProblemsListsTheTablesThatVacuumShortens(t *testing.T) {
	pool := database(t)
	resetTruncation(t, pool)
	listed := value[[]string](t, pool, `SELECT array_agg(relname::text ORDER BY relname)
		FROM nearcache.problems() JOIN pg_class ON oid = relation`)
	if want := shortenedTables(t, pool); len(listed) == 0 || !slices.Equal(listed, want) {
		t.Fatalf("problems() lists %q, want %q", listed, want)
	}
	if status, err := newDriver(t, pool, "user:").store.Status(t.Context()); err != nil || len(status.Problems) > 0 {
		t.Errorf("no change is at risk, but a relay reports %q, %v", status.Problems, err)
	}

	run(t, pool, `ALTER TABLE nearcache.sweeps SET (vacuum_truncate = on); CREATE TABLE nearcache.mine ()`)
	run(t, pool, value[string](t, pool, `SELECT string_agg(remedy, ';') FROM nearcache.problems()`))
	tables, left := shortenedTables(t, pool), problems(t, pool)
	if !slices.Equal(tables, []string{"mine", "sweeps"}) || left != "" {
		t.Errorf("after the remedies, VACUUM shortens %q, and the problems are %q", tables, left)
	}
}
