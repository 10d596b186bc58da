package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearcache/nearcache/internal/background"
)

const (
	// The poller's pause doubles from shortestPoll after a delivery to longestPoll while nothing changes.
	shortestPoll = 3 * time.Millisecond
	longestPoll  = 50 * time.Millisecond

	// pollerLease is how long the other relays leave polling to one that has stopped. It also bounds one poll.
	pollerLease = 4 * time.Second
)

// Wait implements [source.Outbox]. One relay of each service polls at short intervals. The others return at the end of ctx, or when
// they have taken over. Nothing is kept in the session, so a transaction pooler makes no difference.
func (o *Outbox) Wait(ctx context.Context) error {
	if o.format.Load() < 2 {
		return background.Pause(ctx, 2*longestPoll)
	}
	if o.plain.more { // Take cannot say that a batch below its limit was not the last
		o.plain.more = false
		return nil
	}
	for {
		if err := background.Pause(ctx, o.pause.Next()); err != nil {
			return err
		}
		o.followPool(ctx)
		hasWork, err := o.poll(ctx, pollerLease)
		if hasWork || err != nil {
			return err
		}
		if !o.isPoller {
			if err := background.Pause(ctx, pollerLease/2); err != nil {
				return err
			}
		}
	}
}

// poll takes or renews the poller's lease, and reports whether this relay is the poller and has work.
func (o *Outbox) poll(ctx context.Context, lease time.Duration) (hasWork bool, err error) {
	query, cancel := context.WithTimeout(context.WithoutCancel(ctx), pollerLease) // cancelling a query would close its connection
	defer cancel()
	err = o.withConn(ctx, func(conn *pgx.Conn, keep func()) error {
		var err error
		if o.format.Load() < steppedFormat {
			err = conn.QueryRow(query, `SELECT * FROM `+o.schema+`.relay_poll($1, $2, $3)`, unprepared, o.claims(), o.id, interval(lease)).Scan(&o.isPoller, &hasWork)
		} else {
			hasWork, err = o.electAndLook(query, conn, lease)
		}
		if err == nil && o.isPoller {
			keep()
		}
		return err
	})
	if err != nil || !o.isPoller {
		_ = o.disconnect(query)
	}
	if err != nil {
		return false, fmt.Errorf("postgres: poll the outbox: %w", err)
	}
	return hasWork, nil
}

// electAndLook is poll for a schema of steppedFormat or later. A poller skips the election while its lease is young.
func (o *Outbox) electAndLook(ctx context.Context, conn *pgx.Conn, lease time.Duration) (hasWork bool, err error) {
	holdsLease := o.isPoller && conn == o.conn && time.Since(o.electedAt) < lease/8
	if !holdsLease {
		o.electedAt = time.Now()
		err = conn.QueryRow(ctx, `SELECT `+o.schema+`.relay_elect($1, $2, $3)`, unprepared, o.claims(), o.id, interval(lease)).
			Scan(&o.isPoller)
	}
	if err != nil || !o.isPoller {
		return false, err
	}
	r := o.routed
	if o.held.Load() == nil {
		r = o.plain
	}
	hasWork, err = o.hasWork(ctx, conn, r)
	return hasWork || o.sweepSeen.Load(), err
}

// interval formats a duration as a PostgreSQL interval.
func interval(d time.Duration) string { return fmt.Sprint(d.Milliseconds(), " milliseconds") }
