package postgres_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/source/postgres"
)

func TestPrefixWithAWildcardIsRefused(t *testing.T) {
	pool := database(t)
	run(t, pool, `INSERT INTO nearcache.claims (prefix) VALUES ('user:'), ('search:'), ('acl:*:')`)
	for _, pattern := range []string{"user:*", "user:%", "user*", "user:7:*", "user:*:cart", "user:.*", "page/*", "hashtag:*", "*"} {
		_, err := pool.Exec(t.Context(), `SELECT nearcache.announce_prefix($1)`, pattern)
		harness.Mentions(t, err, "is not a pattern")
	}
	for _, literal := range []string{"search:100%", "search:A*", "search:A*:", "user:a%3A", "acl:*", "acl:*:", "user:tag:*"} {
		announces(t, pool, `SELECT nearcache.announce_prefix('`+literal+`')`, literal+"*")
	}
}

func TestTemplateWithAWildcardIsRefused(t *testing.T) {
	pool := database(t)
	for _, pattern := range []string{"page:{id}:*", "page:{id}:%", "page:{id}*", "page:*:{id}", "page:*", "tag:{id}:*"} {
		_, err := pool.Exec(t.Context(), `SELECT nearcache.watch('users', 'user:{id}', $1)`, pattern)
		harness.Mentions(t, err, "is not a pattern")
	}
	announces(t, pool, `SELECT nearcache.watch('users', 'a*:{id}', 'b:{id}%', 'c:tag:*', 'd:tag:tenant:*');
		INSERT INTO users VALUES (1)`, "a*:1 b:1% c:tag:* d:tag:tenant:*")
}

// The triggers of format 1 call announce_prefix for a TRUNCATE, also those written by hand.
func TestEarlierTemplateWithAStarKeepsWorking(t *testing.T) {
	pool := emptyDatabase(t)
	run(t, pool, format1+usersTable+`; SELECT nearcache.watch('users', 'acl:*:{id}'); CREATE TABLE teams (id int);
		CREATE TRIGGER own AFTER TRUNCATE ON teams EXECUTE FUNCTION nearcache.announce_row('team:*{id}')`)
	check(t, postgres.Install(t.Context(), pool, ""))
	if got := problems(t, pool); got != "" {
		t.Errorf("the problems are %q", got)
	}
	announces(t, pool, `INSERT INTO users VALUES (1); TRUNCATE teams`, "acl:*:1 team:**")
}
