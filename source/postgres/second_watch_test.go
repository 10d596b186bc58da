package postgres_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/source/postgres"
)

const watchNames = `SELECT nearcache.watch('users', 'name:{lower(name)}');`

func recordedTemplates(t *testing.T, pool *pgxpool.Pool) string {
	t.Helper()
	return value[string](t, pool, `SELECT array_to_string(templates, ' ') FROM nearcache.watches`)
}

func TestSecondWatchKeepsTheOtherTemplates(t *testing.T) {
	pool := database(t)
	announces(t, pool,
		watchNames+watchUsers+`; INSERT INTO users VALUES (1, '', 'ann')`, "name:ann user:1",
		`DROP TRIGGER nearcache_row ON users; `+watchUsers, "name:* user:*",
		`UPDATE users SET id = id`, "name:ann user:1",
		`ALTER TABLE users RENAME id TO n; SELECT nearcache.watch('users', 'user:{n}'); UPDATE users SET n = n`, "name:ann user:1",
		`SELECT nearcache.unwatch('users');`+watchNames+`UPDATE users SET n = n`, "name:ann",
		`ALTER TABLE users DROP name; SELECT nearcache.watch('users', 'user:{n}'); UPDATE users SET n = n`, "user:1",
	)
	if got := problems(t, pool); got != "" {
		t.Errorf("the problems are %q", got)
	}
}

func TestSecondWatchKeepsTheTemplatesOfEveryFormat(t *testing.T) {
	for _, schema := range []string{format1, format2, format3, format4} {
		pool := emptyDatabase(t)
		run(t, pool, schema+usersTable+`; `+watchUsers)
		check(t, postgres.Install(t.Context(), pool, ""))
		announces(t, pool, watchNames+`INSERT INTO users VALUES (1, '', 'ann')`, "name:ann user:1")
	}
}

// The order of the templates is that of the invalidations.
func TestSecondWatchKeepsTheOrder(t *testing.T) {
	pool := database(t)
	for _, c := range []struct{ named, want string }{
		{"price page", "price page"},
		{"price", "price page"},
		{"price feed", "price page feed"},
		{"cost price", "cost price page feed"},
		{"feed page", "cost price feed page"},
		{"cost page", "cost price feed page"},
	} {
		run(t, pool, `SELECT nearcache.watch('users', VARIADIC $1)`, strings.Fields(c.named))
		if got := recordedTemplates(t, pool); got != c.want {
			t.Errorf("after a watch of %s, the templates are %s, want %s", c.named, got, c.want)
		}
	}
}

// An old node repeats its watch when it starts.
func TestWatchOfKnownTemplatesWaitsForNobody(t *testing.T) {
	pool := database(t)
	run(t, pool, watchNames+watchUsers)
	begin(t, pool, `INSERT INTO users VALUES (1); CREATE TABLE teams (id int); SELECT nearcache.watch('teams', 'team:{id}')`)
	run(t, pool, `SET LOCAL lock_timeout = '5s';`+watchNames)
}

func TestConcurrentWatchesKeepBothTemplates(t *testing.T) {
	pool := database(t)
	first := begin(t, pool, watchUsers)
	second := make(chan error, 1)
	go func() {
		_, err := pool.Exec(t.Context(), watchNames)
		second <- err
	}()
	eventually(t, "the second watch waits", func() bool {
		return value[bool](t, pool, `SELECT count(*) > 0 FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event = 'advisory'`)
	})
	check(t, first.Commit(t.Context()))
	check(t, <-second)
	announces(t, pool, `INSERT INTO users VALUES (1, '', 'ann')`, "name:ann user:1")
}
