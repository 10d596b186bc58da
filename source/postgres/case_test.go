package postgres_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/source/postgres"
)

const caseTypes = `CREATE EXTENSION citext; CREATE DOMAIN nick AS citext; CREATE DOMAIN address AS varchar(99);
	CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
	CREATE COLLATION looser (provider = icu, locale = '@colStrength=primary', deterministic = false);
	CREATE COLLATION unaccented (provider = icu, locale = 'und-u-ks-level1-kc-true', deterministic = false);
	CREATE DOMAIN login AS text COLLATE loose;`

func TestColumnThatIsReadInLowerCase(t *testing.T) {
	pool := database(t)
	run(t, pool, caseTypes+`CREATE TABLE parent (); CREATE TYPE grade AS ENUM ('Ann')`)
	const both, stored = "p:Ann p:ann", "p:Ann"
	for _, c := range []struct{ column, index, part, value, want string }{
		{"text", "", "lower(c)", "Ann", both},
		{"text", "", "lower(c)", "A:b", "p:A%3Ab p:A:b p:a%3Ab p:a:b"},
		{"char(4)", "", "lower(c)", "Ann", "p:Ann p:Ann  p:ann p:ann "},
		{"grade", "", "lower(c)", "Ann", both},
		{"nick", "", "lower(c)", "Ann", both},
		{"login", "", "lower(c)", "Änn", "p:Änn p:änn"},
		{"text", "(lower(c))", "c", "Ann", both},
		{"address", "(tenant, lower(c) text_pattern_ops)", "c", "Ann", both},
		{"varchar", "(lower(trim(c))) WHERE tenant <> ''", "c", "Ann", both},
		{"text", "", "c", "Ann", stored},
		{"text", "(c, lower(tenant))", "c", "Ann", stored},
		{"text", "(length(c))", "c", "Ann", stored},
	} {
		for _, shape := range []string{"", "INHERITS (parent)"} { // statement triggers, row triggers
			table := `CREATE TABLE people (c ` + c.column + `, tenant text) ` + shape + `;`
			if c.index != "" {
				table += `CREATE INDEX ON people ` + c.index + `;`
			}
			announces(t, pool,
				table+`SELECT nearcache.watch('people', 'p:{`+c.part+`}'); INSERT INTO people VALUES ('`+c.value+`')`, c.want,
				`DELETE FROM people; SELECT nearcache.unwatch('people'); DROP TABLE people`, c.want,
			)
		}
	}
}

func TestLowerCaseIndexOfAPartition(t *testing.T) {
	announces(t, database(t),
		`CREATE TABLE people ("E-""mail" text) PARTITION BY LIST ("E-""mail"); CREATE TABLE rest PARTITION OF people DEFAULT;
			SELECT nearcache.watch('people', 'p:{E-"mail}'); INSERT INTO people VALUES ('Ann')`, "p:Ann",
		`CREATE INDEX ON rest (lower("E-""mail")); SELECT nearcache.watch('people', 'p:{E-"mail}')`, "",
		`DELETE FROM people`, "p:Ann p:ann",
	)
}

func TestLowerCaseValueIsAnnouncedOnce(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{lower(name)}'); INSERT INTO users VALUES (1, '', 'ann'), (2, '', NULL)`)
	if got := strings.Join(announced(t, pool, ""), " "); got != "user:ann" {
		t.Errorf("announced %q", got)
	}
	run(t, pool, `ALTER TABLE users RENAME name TO nick`)
	if got := problems(t, pool); !strings.Contains(got, "key column name") {
		t.Errorf("the problems are %q", got)
	}
}

func TestColumnWhoseNameIsLower(t *testing.T) {
	announces(t, database(t), `ALTER TABLE users ADD "lower(name)" text; SELECT nearcache.watch('users', 'user:{lower(name)}');
		INSERT INTO users VALUES (1, '', 'Ann', 'Bob')`, "user:Bob")
}

// An index must not make watch refuse a template that has the most spellings already.
func TestLowerCaseIndexRefusesNoTemplate(t *testing.T) {
	run(t, database(t), `ALTER TABLE users ADD n numeric; CREATE INDEX ON users (lower(name));
		SELECT nearcache.watch('users', 'user:{n}:{n}:{n}:{n}:{name}')`)
}

// The next watch replaces only the triggers that miss a spelling, and deletes no key.
func TestWatchAddsSpellingsToAnEarlierSchema(t *testing.T) {
	pool := emptyDatabase(t)
	run(t, pool, format4+caseTypes+usersTable+`; CREATE TABLE tokens (hash bytea, owner nick);
		SELECT nearcache.watch('tokens', 'token:{hash}', 'owner:{owner}'), nearcache.watch('users', 'user:{id}:{name}')`)
	const function = `SELECT trigger_function FROM nearcache.watches WHERE table_name = 'users'`
	before := value[string](t, pool, function)
	check(t, postgres.Install(t.Context(), pool, ""))
	announces(t, pool,
		`SELECT nearcache.watch(relation, VARIADIC templates) FROM nearcache.watches`, "",
		`INSERT INTO tokens VALUES ('a', 'Ann')`, `owner:Ann owner:ann token:61 token:\x61`,
	)
	if value[string](t, pool, function) != before {
		t.Error("watch has replaced triggers that were right")
	}
}

func TestNewTemplateOfAColumnThatIgnoresCaseNeedsLower(t *testing.T) {
	pool := database(t)
	run(t, pool, caseTypes+`CREATE TABLE people (a citext, b nick, c text COLLATE loose, d text COLLATE looser, e login)`)
	for _, column := range []string{"a", "b", "c", "d", "e"} {
		_, err := pool.Exec(t.Context(), `SELECT nearcache.watch('people', $1)`, "person:{"+column+"}")
		harness.Mentions(t, err, "write {lower("+column+")}")
		run(t, pool, `SELECT nearcache.watch('people', $1)`, "person:{lower("+column+")}")
	}
}

func TestWatchWarnsOfAColumnThatIgnoresOnlyAccents(t *testing.T) {
	pool := database(t)
	run(t, pool, caseTypes+`CREATE TABLE people (plain text, name text COLLATE unaccented)`)
	var warned bool
	config := pool.Config().ConnConfig
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warned = strings.Contains(n.Message, "equal spellings") }
	conn, err := pgx.ConnectConfig(t.Context(), config)
	check(t, err)
	defer func() { check(t, conn.Close(t.Context())) }()
	for _, column := range []string{"plain", "name"} {
		_, err := conn.Exec(t.Context(), `SELECT nearcache.watch('people', $1)`, "person:{"+column+"}")
		if err != nil || warned != (column == "name") {
			t.Errorf("the column %s: warned: %t, %v", column, warned, err)
		}
	}
}
