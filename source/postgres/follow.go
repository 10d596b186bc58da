package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// followPause is how often the polling relay checks that its own connection and the pool still reach the same
	// database.
	followPause = 2 * time.Second

	// followTimeout limits that check, because deliveries wait for it.
	followTimeout = time.Second
)

// databaseIdentity is an SQL expression that differs between a database and its copies. An ID in a table would not do,
// because a dump copies every table.
const databaseIdentity = `hashtextextended(concat(current_database(), extract(epoch FROM pg_postmaster_start_time())), 0)`

// followPool closes the relay's own connection if the pool has moved to another database.
func (o *Outbox) followPool(ctx context.Context) {
	if o.conn == nil || time.Since(o.followedAt) < followPause {
		return
	}
	if stat := o.pool.Stat(); stat.AcquiredConns()+stat.ConstructingConns() >= stat.MaxConns() {
		return // the pool is exhausted, so the next poll tries again
	}
	o.followedAt = time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), followTimeout)
	defer cancel()
	pooled, err := o.pool.Acquire(ctx)
	if err != nil {
		return
	}
	defer pooled.Release()
	wanted, err := identityOf(ctx, pooled.Conn())
	if err != nil {
		return // the relay's own connection may still work
	}
	own, err := identityOf(ctx, o.conn)
	if err != nil || own != wanted {
		_ = o.disconnect(ctx)
	}
}

// identityOf returns the databaseIdentity of a connection. It fails on a standby, which a relay cannot use.
func identityOf(ctx context.Context, conn *pgx.Conn) (identity int64, err error) {
	err = conn.QueryRow(ctx, `SELECT `+databaseIdentity+` WHERE NOT pg_is_in_recovery()`, unprepared).Scan(&identity)
	return identity, err
}
