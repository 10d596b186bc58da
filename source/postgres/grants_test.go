package postgres_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/source/postgres"
)

const deletingFunctions = `FUNCTION nearcache.announce, nearcache.announce_prefix, nearcache.watch`

// deletions has a call of each of deletingFunctions.
var deletions = []string{
	`SELECT nearcache.announce('login:1')`,
	`SELECT nearcache.announce_prefix('login:')`,
	`CREATE TEMP TABLE scratch (id int) ON COMMIT DROP; SELECT nearcache.watch('scratch', 'login:{id}'); TRUNCATE scratch`,
}

func TestNewSchemaLetsNoReaderDeleteKeys(t *testing.T) {
	script, err := postgres.SQL("")
	check(t, err)
	scripted := emptyDatabase(t)
	run(t, scripted, script)
	for _, pool := range []*pgxpool.Pool{database(t), scripted} {
		reader, asReader := newRole(t, pool, "reader")
		for _, deletion := range deletions {
			_, err := asReader.Exec(t.Context(), deletion)
			harness.Mentions(t, err, "permission denied")
		}
		run(t, pool, `GRANT EXECUTE ON `+deletingFunctions+` TO `+reader)
		check(t, postgres.Install(t.Context(), pool, ""))
		for _, deletion := range deletions {
			run(t, asReader, deletion)
		}
	}
}

// Running writers may announce without a grant, also in a schema that watches no table.
func TestEarlierSchemaKeepsItsPrivilegesUntilTheUpgradeStep(t *testing.T) {
	for _, schema := range []string{format1, format2, format3, format4} {
		pool := emptyDatabase(t)
		run(t, pool, schema)
		_, asWriter := newRole(t, pool, "writer")
		for range 2 {
			check(t, postgres.Install(t.Context(), pool, ""))
		}
		for _, deletion := range deletions {
			run(t, asWriter, deletion)
		}
		run(t, pool, `REVOKE EXECUTE ON `+deletingFunctions+` FROM PUBLIC`)
		for _, deletion := range deletions {
			_, err := asWriter.Exec(t.Context(), deletion)
			harness.Mentions(t, err, "permission denied")
		}
	}
}
