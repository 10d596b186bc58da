package postgres_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// announced takes everything out of the outbox, sorted, with a star behind what is a prefix.
func announced(t *testing.T, pool *pgxpool.Pool, schema string) []string {
	t.Helper()
	outbox, err := postgres.Open(pool, postgres.Options{Schema: schema})
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	_, _, err = outbox.Take(t.Context(), 1000, func(_ context.Context, changes []source.Change) []source.Change {
		for _, change := range changes {
			if change.Prefix {
				change.Key += "*"
			}
			keys = append(keys, change.Key)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(keys)
	return keys
}

func TestWatchedTableAnnouncesEveryChange(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}', '{{mail}}:{E-mail}')`)
	for _, c := range []struct{ change, keys string }{
		{`INSERT INTO users VALUES (1, 'a@b', 'Ann'), (2, NULL, 'Bob')`, "user:1 user:2 {mail}:a@b"},
		{`UPDATE users SET name = 'Anna' WHERE id = 1`, "user:1 {mail}:a@b"},
		{`UPDATE users SET id = 3, "E-mail" = 'it''s {odd}' WHERE id = 1`, "user:1 user:3 {mail}:a@b {mail}:it's {odd}"},
		{`UPDATE users SET name = 'nobody' WHERE id = 77`, ""},
		{`DELETE FROM users WHERE id = 2`, "user:2"},
		{`TRUNCATE users`, "user:* {mail}:*"},
		{`SELECT nearcache.announce('cart:42', 'totals:7', 'cart:42', '')`, "cart:42 totals:7"},
		{`SELECT nearcache.announce_prefix('cart:')`, "cart:*"},
	} {
		run(t, pool, c.change)
		if got := strings.Join(announced(t, pool, ""), " "); got != c.keys {
			t.Errorf("%s announced %q, want %q", c.change, got, c.keys)
		}
	}
	run(t, pool, `SELECT nearcache.unwatch('users')`)
	run(t, pool, `INSERT INTO users VALUES (9)`)
	if got := announced(t, pool, ""); got != nil {
		t.Errorf("a table that is no longer watched announced %q", got)
	}
}

// A migration takes away a column that a key has. The table can be written all the same, and no item that may have changed is served.
func TestColumnThatHasGone(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}', 'mail:{E-mail}')`)
	run(t, pool, `ALTER TABLE users RENAME COLUMN "E-mail" TO email`)
	run(t, pool, `INSERT INTO users VALUES (1, 'a@b', 'Ann')`)
	if got := strings.Join(announced(t, pool, ""), " "); got != "mail:* user:1" {
		t.Errorf("announced %q", got)
	}
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}', 'mail:{email}')`)
	run(t, pool, `UPDATE users SET name = 'Anna'`)
	if got := strings.Join(announced(t, pool, ""), " "); got != "mail:a@b user:1" {
		t.Errorf("announced %q", got)
	}
}

// Whoever writes has settings of his own, psql for one. The key is the same.
func TestKeysDoNotDependOnTheSession(t *testing.T) {
	pool := database(t)
	run(t, pool, `CREATE TABLE days (day date, span interval, hash bytea, share float8)`)
	run(t, pool, `SELECT nearcache.watch('days', 'day:{day}/{span}/{hash}/{share}')`)
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), `SET LOCAL datestyle = 'German'; SET LOCAL intervalstyle = 'iso_8601'; SET LOCAL bytea_output = 'escape'; SET LOCAL extra_float_digits = -10;
			INSERT INTO days VALUES ('2026-12-24', '1 day', 'a', 0.123456789)`)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := announced(t, pool, ""); !slices.Equal(got, []string{
		`day:2026-12-24/1 day/61/0.123456789`, `day:2026-12-24/1 day/\x61/0.123456789`,
		`day:2026-12-24T00%3A00%3A00Z/1 day/61/0.123456789`, `day:2026-12-24T00%3A00%3A00Z/1 day/\x61/0.123456789`,
		`day:2026-12-24T00:00:00Z/1 day/61/0.123456789`, `day:2026-12-24T00:00:00Z/1 day/\x61/0.123456789`,
	}) {
		t.Errorf("announced %q", got)
	}
}

func TestOnlyWhatIsCommittedIsAnnounced(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}')`)
	outbox, err := postgres.Open(pool, postgres.Options{})
	if err != nil {
		t.Fatal(err)
	}
	refused := errors.New("changed my mind")
	err = pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), `INSERT INTO users VALUES (1)`); err != nil {
			return err
		}
		if err := outbox.Announce(t.Context(), tx, "total"); err != nil {
			return err
		}
		return refused
	})
	if !errors.Is(err, refused) {
		t.Fatal(err)
	}
	if got := announced(t, pool, ""); got != nil {
		t.Errorf("a transaction that was rolled back announced %q", got)
	}
	err = pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return outbox.Announce(t.Context(), tx, "total", "sum") })
	if err != nil {
		t.Fatal(err)
	}
	if got := announced(t, pool, ""); !slices.Equal(got, []string{"sum", "total"}) {
		t.Errorf("announced %q", got)
	}
}

func TestWatchSaysWhatIsWrong(t *testing.T) {
	pool := database(t)
	for template, want := range map[string]string{
		"user:{ID}":   `the table public.users has no column "ID"`,
		"user:{id":    "the template 'user:{id' is not valid",
		"user:}":      "the template 'user:}' is not valid",
		"":            "the template '' is not valid",
		"user:{}":     "the template 'user:{}' is not valid",
		"a{id}{nope}": "the table public.users has no column nope",
		"{id}":        "the template '{id}' begins with a column",
	} {
		_, err := pool.Exec(t.Context(), `SELECT nearcache.watch('users', $1)`, template)
		failure, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || !strings.Contains(failure.Message, want) || failure.Hint == "" {
			t.Errorf("watch with the template %q: %v, want %q and a hint", template, err, want)
		}
	}
}

// A writer needs no rights but those on his own table.
func TestWriterWithoutRightsOnTheOutbox(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}')`)
	writer, _ := newRole(t, pool, "writer")
	run(t, pool, `GRANT INSERT ON users TO `+writer)
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), `SET LOCAL ROLE `+writer+`; INSERT INTO users VALUES (5)`)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := announced(t, pool, ""); !slices.Equal(got, []string{"user:5"}) {
		t.Errorf("announced %q", got)
	}
}

func TestSchemasStandApart(t *testing.T) {
	pool := database(t)
	var installing sync.WaitGroup
	for range 8 {
		installing.Go(func() {
			if err := postgres.Install(t.Context(), pool, "shop_cache"); err != nil {
				t.Error(err)
			}
		})
	}
	installing.Wait()
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}')`)
	run(t, pool, `SELECT shop_cache.watch('users', 'buyer:{id}')`)
	run(t, pool, `INSERT INTO users VALUES (1)`)
	if got := announced(t, pool, ""); !slices.Equal(got, []string{"user:1"}) {
		t.Errorf("the default schema announced %q", got)
	}
	if got := announced(t, pool, "shop_cache"); !slices.Equal(got, []string{"buyer:1"}) {
		t.Errorf("the other schema announced %q", got)
	}
	for _, name := range []string{"Shop", "a-b", "1a", `x"; DROP`, strings.Repeat("a", 49)} {
		if _, err := postgres.SQL(name); err == nil || !strings.Contains(err.Error(), "Options.Schema") {
			t.Errorf("the schema %q: %v", name, err)
		}
	}
}
