package postgres

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

//go:embed sql
var scripts embed.FS

const (
	defaultSchema = "nearcache"

	// vacuumScript turns vacuum_truncate off. It may wait for a running VACUUM.
	vacuumScript = "12_vacuum.sql"

	// installLock is the advisory lock of Install and watch. The SQL scripts contain the same number.
	installLock = 1852137842

	// Install tries this often to get the locks that converting a table's triggers needs.
	upgradeAttempts = 8
	upgradePause    = 250 * time.Millisecond

	// Install tries this often to lock the outbox. Each attempt delays all writers.
	outboxAttempts = 3
)

var schemaName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,47}$`)

func checkSchema(name string) (string, error) {
	if name == "" {
		return defaultSchema, nil
	}
	if !schemaName.MatchString(name) {
		return "", fmt.Errorf("postgres: Options.Schema: %q: must be 1 to 48 lower-case letters, digits and underscores, and not begin with a digit", name)
	}
	return name, nil
}

// script returns an embedded SQL script, with the schema's name filled in.
func script(file, schema string) string {
	text, _ := scripts.ReadFile("sql/" + file) // embedded files are always readable
	return strings.ReplaceAll(string(text), defaultSchema, schema)
}

// definitions returns all scripts except vacuumScript, in the order of their file names.
func definitions(schema string) string {
	files, _ := scripts.ReadDir("sql")
	var all []string
	for _, file := range files {
		if file.Name() != vacuumScript {
			all = append(all, script(file.Name(), schema))
		}
	}
	return strings.Join(all, "\n")
}

// SQL returns the script that installs or upgrades the schema, for a migration tool. The script may be run again at any
// time. Run it with each later version of this package. name is the schema's name; "" means "nearcache". Use one schema
// for each Redis deployment and database number.
//
// Unlike [Install], the script tries only once to upgrade the outbox, and each table that an earlier release watches.
func SQL(name string) (string, error) {
	name, err := checkSchema(name)
	if err != nil {
		return "", err
	}
	// The outbox is upgraded last, to avoid deadlocks: writers also lock it after their own tables.
	const upgrades = "\nSELECT %[1]s.upgrade(relation) FROM %[1]s.outdated();\nSELECT %[1]s.upgrade_outbox();\n"
	return definitions(name) + "\n" + script(vacuumScript, name) + fmt.Sprintf(upgrades, name), nil
}

// Install creates the schema, or upgrades it while writers and relays run. The user needs the CREATE privilege on the database.
// Several nodes may call Install at once. If the schema is current, Install blocks neither readers nor writers.
// It then also succeeds for a role that does not own the schema. Only the owner can upgrade it.
// Install refuses a schema in which the program has a table with one of this package's names, such as outbox.
//
// Install also converts the triggers of tables that an earlier release watches, one table per transaction. It waits at
// most 250 ms at a time for a table's lock. A table that stays busy, or that the user does not own, keeps its working
// triggers and appears in Health. An earlier release's outbox gets a new column in the same way. If the outbox stays
// busy, it keeps working and appears in Health.
func Install(ctx context.Context, pool *pgxpool.Pool, name string) error {
	name, err := checkSchema(name)
	if err != nil {
		return err
	}
	isOwner, mayConvert := true, true
	err = pgx.BeginTxFunc(ctx, pool, withDeadline(ctx), func(tx pgx.Tx) error {
		// The lock is needed because concurrent CREATE SCHEMA statements can fail, even with IF NOT EXISTS.
		if _, err := tx.Exec(ctx, fmt.Sprintf(`SET LOCAL search_path = pg_catalog, pg_temp; SELECT pg_advisory_xact_lock(%d)`, installLock)); err != nil {
			return err
		}
		found, err := inspect(ctx, tx, name)
		switch {
		case err != nil:
			return err
		case found.IsForeign && found.IsCurrent:
			isOwner, mayConvert = false, found.MayConvert
			return nil
		case found.IsForeign:
			return fmt.Errorf("the schema %s is that of an earlier release: run Install as its owner %s", name, found.Owner)
		}
		_, err = tx.Exec(ctx, definitions(name))
		return err
	})
	if err == nil && isOwner {
		err = turnOffTruncation(ctx, pool, name)
	}
	if err == nil && isOwner {
		err = upgradeOutbox(ctx, pool, name)
	}
	if err == nil && mayConvert {
		err = upgradeTriggers(ctx, pool, name)
	}
	if err != nil {
		return fmt.Errorf("postgres: install the schema: %w", err)
	}
	return nil
}

// An installation is a schema as the current role sees it. It is zero if the schema is not installed.
type installation struct {
	Owner      string
	IsForeign  bool // another role owns the functions, so this role cannot replace them
	IsCurrent  bool
	MayConvert bool // this role may call upgrade, which converts old triggers
}

// inspect finds out whether a schema is installed, and who may upgrade it. It reads only the catalog, which needs no
// privilege.
func inspect(ctx context.Context, tx pgx.Tx, schema string) (installation, error) {
	rows, _ := tx.Query(ctx, `SELECT min(proowner::regrole::text), NOT bool_and(pg_has_role(proowner, 'USAGE')),
			bool_or(proname = 'relay_check'),
			bool_and(has_schema_privilege(n.oid, 'USAGE') AND (proname = 'announce' OR has_function_privilege(p.oid, 'EXECUTE')))
		FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
		WHERE nspname = $1 AND proname IN ('announce', 'outdated', 'upgrade', 'relay_check') GROUP BY n.oid`, unprepared, schema)
	found, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[installation])
	if errors.Is(err, pgx.ErrNoRows) {
		return installation{}, nil
	}
	return found, err
}

// turnOffTruncation runs vacuumScript without installLock. Otherwise the waits of concurrent calls would add up, and
// exceed the last caller's statement_timeout.
func turnOffTruncation(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	return pgx.BeginTxFunc(ctx, pool, withDeadline(ctx), func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "SET LOCAL search_path = pg_catalog, pg_temp;\n"+script(vacuumScript, schema))
		return err
	})
}

// upgradeOutbox adds the current format's column to an earlier release's outbox. Each attempt is one statement, so that
// writers never wait for a lock while this process is slow.
func upgradeOutbox(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	for attempt := 1; ; attempt++ {
		var done bool
		err := pool.QueryRow(ctx, `SELECT `+schema+`.upgrade_outbox()`, unprepared).Scan(&done)
		if err != nil || done || attempt == outboxAttempts {
			return err
		}
		if err := background.Pause(ctx, upgradePause); err != nil {
			return err
		}
	}
}

func upgradeTriggers(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	rows, _ := pool.Query(ctx, `SELECT relation::oid::bigint FROM `+schema+`.outdated()`, unprepared) // CollectRows returns the error
	tables, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	for attempt := 1; err == nil; attempt++ {
		var busy []int64
		for _, table := range tables {
			var done bool
			if err := pgx.BeginTxFunc(ctx, pool, withDeadline(ctx), func(tx pgx.Tx) error {
				return tx.QueryRow(ctx, `SELECT `+schema+`.upgrade($1::bigint::oid)`, unprepared, table).Scan(&done)
			}); err != nil {
				return err
			}
			if !done {
				busy = append(busy, table)
			}
		}
		if tables = busy; len(tables) == 0 || attempt == upgradeAttempts {
			break
		}
		err = background.Pause(ctx, upgradePause)
	}
	return err
}
