package postgres_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/source/postgres"
)

func TestInstallRefusesAProgramsTable(t *testing.T) {
	pool := database(t)
	script, err := postgres.SQL("public")
	check(t, err)
	tables := value[[]string](t, pool, `SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'nearcache'`)
	for _, table := range tables {
		run(t, pool, `CREATE TABLE `+table+` (id bigserial PRIMARY KEY, key text, payload jsonb NOT NULL)`)
		want := "public." + table + " already exists"
		harness.Mentions(t, postgres.Install(t.Context(), pool, "public"), want)
		_, err := pool.Exec(t.Context(), script)
		harness.Mentions(t, err, want)
		run(t, pool, `DROP TABLE `+table)
	}
	check(t, postgres.Install(t.Context(), pool, "public")) // beside the table users

	// A script that was interrupted outside a transaction has left its own tables.
	run(t, pool, `DROP FUNCTION public.relay_check`)
	run(t, pool, script)
}

func TestUpgradeRefusesAProgramsTable(t *testing.T) {
	pool := format1Database(t)
	run(t, pool, `CREATE TABLE nearcache.returns (id bigint, reason text)`)
	harness.Mentions(t, postgres.Install(t.Context(), pool, ""), "nearcache.returns already exists")
}
