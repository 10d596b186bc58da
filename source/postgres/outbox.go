package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/source"
)

// unprepared runs a query without a named prepared statement. That would be state of the session, which a pooler does not keep.
const unprepared = pgx.QueryExecModeExec

// The formats of the schema that relays tell apart. Install creates the last one.
const (
	steppedFormat = 3 // queues are read in bounded steps
	orderedFormat = 4 // transactions keep their order, and relays share the check of tables
)

// The SQLSTATEs of a standby: for a write, and for any access to an unlogged table.
const (
	readOnlyTransaction = "25006"
	featureNotSupported = "0A000"
)

// withDeadline begins a transaction that the server ends if this process hangs past the deadline of ctx. Its isolation level overrides
// the database's default, because the schema's functions need each statement to see the latest commits.
func withDeadline(ctx context.Context) pgx.TxOptions {
	begin := `BEGIN ISOLATION LEVEL READ COMMITTED`
	if deadline, ok := ctx.Deadline(); ok {
		begin += fmt.Sprintf(`; SET LOCAL idle_in_transaction_session_timeout = %d`, min(max(time.Until(deadline).Milliseconds(), 1), math.MaxInt32))
	}
	return pgx.TxOptions{BeginQuery: begin}
}

// Options configure an [Outbox]. The zero value of each field means its default.
type Options struct {
	// Schema is the name that was given to [Install]. Default "nearcache".
	Schema string
}

// An Outbox is one relay's access to the announcements of a database.
type Outbox struct {
	pool   *pgxpool.Pool
	schema string
	id     string                  // of this relay, in leases
	held   atomic.Pointer[[]int64] // the IDs of the relay's claims; nil until it has registered

	format    atomic.Int32 // of the schema; 0 until it is known
	sweepSeen atomic.Bool  // Status has found a sweep, which may be too old for a poll to see

	conn     *pgx.Conn          // kept while this relay polls or has a backlog; otherwise nil
	isPoller bool               // see Wait
	pause    background.Backoff // before the next poll
	plain    *reader            // for Take
	routed   *reader            // for the relay's claims

	electedAt  time.Time // see electAndLook
	followedAt time.Time // see followPool
}

var _ source.Outbox = (*Outbox)(nil)

// Open returns the outbox of a database. It does not connect. While the database is unavailable, the relay tries again.
func Open(pool *pgxpool.Pool, options Options) (*Outbox, error) {
	if pool == nil {
		return nil, errors.New("postgres: Open: the pool is nil: make one with pgxpool.New")
	}
	schema, err := checkSchema(options.Schema)
	if err != nil {
		return nil, err
	}
	return &Outbox{
		pool: pool, schema: schema, id: rand.Text(),
		pause:  background.Backoff{Min: shortestPoll, Max: longestPoll},
		plain:  &reader{queues: []string{changesQueue, unclaimedSweeps}},
		routed: &reader{queues: []string{outboxQueue, handoffsQueue, dueSweeps}},
	}, nil
}

// Close closes the relay's own connection, and lets another relay poll. Close the relay first.
func (o *Outbox) Close(ctx context.Context) error {
	if o.isPoller && o.conn != nil {
		_, _ = o.poll(ctx, 0) // otherwise the lease expires
	}
	o.isPoller = false
	return o.disconnect(ctx)
}

// An Executor is a transaction: a pgx.Tx, or anything else that runs SQL.
type Executor interface {
	Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error)
}

// Announce names keys, as Redis knows them, whose items the transaction changes. They are invalidated if and when it commits.
func (o *Outbox) Announce(ctx context.Context, tx Executor, keys ...string) error {
	if _, err := tx.Exec(ctx, `SELECT `+o.schema+`.announce(VARIADIC $1)`, keys); err != nil {
		return fmt.Errorf("postgres: announce: %w", err)
	}
	return nil
}

// Take implements [source.Outbox] for targets other than a *nearcache.Client. Such a target has no claims: it gets every key, and
// for a TRUNCATE the prefix of the template.
func (o *Outbox) Take(ctx context.Context, limit int, deliver func(context.Context, []source.Change) []source.Change) (taken, delivered int, err error) {
	use := func(tx pgx.Tx, changes []source.Change) error {
		undelivered := deliver(ctx, changes)
		taken, delivered = len(changes), len(changes)-len(undelivered)
		return o.putBack(ctx, tx, undelivered)
	}
	if o.format.Load() < steppedFormat {
		err = o.taking(ctx, func(tx pgx.Tx, delivering func()) (more bool, err error) {
			if err := o.checkFormat(ctx, tx); err != nil || o.format.Load() >= steppedFormat {
				return false, err
			}
			changes, err := o.removeFromEarlier(ctx, tx, limit)
			if err != nil || len(changes) == 0 {
				return false, err
			}
			delivering()
			return len(changes) >= limit, use(tx, changes)
		})
	}
	if err == nil && taken == 0 && o.format.Load() >= steppedFormat {
		_, err = o.read(ctx, o.plain, limit, func(tx pgx.Tx, h *haul) error { return use(tx, changesOf(h.rows)) })
	}
	if err != nil {
		return 0, 0, err
	}
	return taken, delivered, nil
}

// changesOf returns each prefix once, because a TRUNCATE is both a sweep and an unclaimed change.
func changesOf(rows []change) []source.Change {
	changes := make([]source.Change, 0, len(rows))
	seen := map[string]bool{}
	for _, r := range rows {
		if r.Prefix {
			if seen[r.Key] {
				continue
			}
			seen[r.Key] = true
		}
		changes = append(changes, source.Change{Key: r.Key, Prefix: r.Prefix})
	}
	return changes
}

// putBack announces changes again, behind all others.
func (o *Outbox) putBack(ctx context.Context, tx pgx.Tx, changes []source.Change) error {
	if len(changes) == 0 {
		return nil
	}
	keys, prefixes := make([]string, len(changes)), make([]bool, len(changes))
	for i, change := range changes {
		keys[i], prefixes[i] = change.Key, change.Prefix
	}
	_, err := tx.Exec(ctx, `INSERT INTO `+o.schema+`.outbox (key, prefix) SELECT * FROM unnest($1::text[], $2::boolean[])`, unprepared, keys, prefixes)
	return err
}

// checkFormat sets format. A program may be deployed before its migrations run.
// The format falls only to steppedFormat, after the restore of a backup from before the upgrade.
func (o *Outbox) checkFormat(ctx context.Context, tx pgx.Tx) error {
	var format int32 // each format has added one of these objects
	err := tx.QueryRow(ctx, `SELECT num_nonnulls(to_regclass($1), to_regproc($2), to_regproc($3), to_regproc($4))`, unprepared,
		o.schema+".outbox", o.schema+".schema_format", o.schema+".relay_look", o.schema+".relay_check").Scan(&format)
	if err != nil {
		return err
	}
	if format == 0 {
		return fmt.Errorf("the database has no table %s.outbox: run postgres.Install", o.schema)
	}
	if known := o.format.Load(); known < format || format == steppedFormat {
		o.format.CompareAndSwap(known, format)
	}
	return nil
}

// taking runs take in a transaction. take calls delivering before it waits for Redis.
// The connection then leaves the pool, which the program's loaders need meanwhile.
func (o *Outbox) taking(ctx context.Context, take func(tx pgx.Tx, delivering func()) (more bool, err error)) error {
	var more bool
	err := o.withConn(ctx, func(conn *pgx.Conn, keep func()) error {
		return pgx.BeginTxFunc(ctx, conn, withDeadline(ctx), func(tx pgx.Tx) (err error) {
			more, err = take(tx, func() { o.pause.Reset(); keep() })
			return err
		})
	})
	if err != nil || !more && !o.isPoller {
		_ = o.disconnect(ctx)
	}
	if err != nil {
		return fmt.Errorf("postgres: take announcements: %w", err)
	}
	return nil
}

// withConn calls use with the relay's own connection, or with one of the pool. keep makes that one the relay's own.
func (o *Outbox) withConn(ctx context.Context, use func(conn *pgx.Conn, keep func()) error) error {
	if o.conn != nil && !o.conn.IsClosed() {
		return use(o.conn, func() {})
	}
	return o.borrow(ctx, func(pooled *pgxpool.Conn) error {
		return use(pooled.Conn(), func() { o.conn = pooled.Hijack() })
	})
}

// borrow calls use with a connection of the pool, and closes that if its server is read-only.
// After a failover, the pool would otherwise hand out its connections to the former primary until they expire.
func (o *Outbox) borrow(ctx context.Context, use func(*pgxpool.Conn) error) error {
	pooled, err := o.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer pooled.Release() // which does nothing after Hijack
	conn := pooled.Conn()
	err = use(pooled)
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok && (failure.Code == readOnlyTransaction || failure.Code == featureNotSupported) {
		_ = conn.Close(ctx) // err says more
	}
	return err
}

func (o *Outbox) disconnect(ctx context.Context) error {
	conn := o.conn
	if o.conn = nil; conn == nil {
		return nil
	}
	return conn.Close(ctx)
}
