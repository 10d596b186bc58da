package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// followPause is how often the poller compares its own connection with one of the pool.
	followPause = 2 * time.Second

	// followTimeout bounds that comparison, for which deliveries wait.
	followTimeout = time.Second
)

// databaseIdentity is an SQL expression that differs between a database and its copies. A dump copies every table.
const databaseIdentity = `hashtextextended(concat(current_database(), extract(epoch FROM pg_postmaster_start_time())), 0)`

// followPool closes the relay's own connection if the pool has moved to another database.
func (o *Outbox) followPool(ctx context.Context) {
	if o.conn == nil || time.Since(o.followedAt) < followPause {
		return
	}
	if stat := o.pool.Stat(); stat.AcquiredConns()+stat.ConstructingConns() >= stat.MaxConns() {
		return // the next poll tries again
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
		return // the own connection may still work
	}
	own, err := identityOf(ctx, o.conn)
	if err != nil || own != wanted {
		_ = o.disconnect(ctx)
	}
}

// identityOf fails on a standby, which a relay cannot use.
func identityOf(ctx context.Context, conn *pgx.Conn) (identity int64, err error) {
	err = conn.QueryRow(ctx, `SELECT `+databaseIdentity+` WHERE NOT pg_is_in_recovery()`, unprepared).Scan(&identity)
	return identity, err
}
