package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearcache/nearcache/internal/relay"
	"github.com/go-nearcache/nearcache/source"
)

// This file supports schemas that earlier releases have installed, because a program may be deployed before its
// migrations run.

// rescanPause is how long a relay with a backlog reads forward before it starts again at the lowest ID. A transaction
// that commits late has lower IDs, and waits up to this long.
const rescanPause = time.Second

// A position is how far a relay has read the outbox of an earlier release's schema (format 2).
type position struct {
	afterID int64     // the next batch begins after this ID
	scanned time.Time // when a batch last began at the start of the outbox
}

// removeFromEarlier deletes and returns up to limit changes from a schema of format 1 or 2, for Outbox.Take.
func (o *Outbox) removeFromEarlier(ctx context.Context, tx pgx.Tx, limit int) ([]source.Change, error) {
	rows, _ := tx.Query(ctx, `DELETE FROM `+o.schema+`.outbox WHERE id = ANY (ARRAY(
		SELECT id FROM `+o.schema+`.outbox ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED)) RETURNING key, prefix`, unprepared, limit)
	changes, err := pgx.CollectRows(rows, pgx.RowToStructByPos[source.Change])
	if err != nil || o.format.Load() < 2 || len(changes) == limit {
		return changes, err
	}
	rows, _ = tx.Query(ctx, `SELECT `+o.schema+`.relay_take_prefixes($1)`, unprepared, limit-len(changes))
	prefixes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, prefix := range prefixes {
		if change := (source.Change{Key: prefix, Prefix: true}); !slices.Contains(changes, change) {
			changes = append(changes, change)
		}
	}
	return changes, err
}

// readFormat2 is Outbox.read for an earlier release's schema (format 2), and a relay that has registered prefixes.
func (s *store) readFormat2(ctx context.Context, limit int, use func(pgx.Tx, *haul) error) (h haul, err error) {
	p := &s.format2
	after := p.afterID
	if p.afterID = 0; after == 0 || time.Since(p.scanned) > rescanPause {
		after, p.scanned = 0, time.Now()
	}
	err = s.taking(ctx, func(tx pgx.Tx, delivering func()) (_ bool, err error) {
		result, _ := tx.Query(ctx, `SELECT `+rowColumns+` FROM `+s.schema+`.relay_take($1, $2, $3)`, unprepared, s.claims(), after, limit)
		if h.rows, err = pgx.CollectRows(result, scanChange); err == nil && len(h.rows) > 0 {
			delivering()
			err = use(tx, &h)
		}
		if err != nil {
			return false, err
		}
		h.more = len(h.rows) >= limit || after > 0
		return h.more, tx.QueryRow(ctx, `SELECT `+s.schema+`.relay_has_sweep($1)`, unprepared, s.claims()).Scan(&h.sweeps)
	})
	if err != nil {
		return haul{}, err
	}
	if len(h.rows) >= limit {
		for _, r := range h.rows {
			p.afterID = max(p.afterID, r.ID) // a row handed over by another relay has ID 0
		}
	}
	return h, nil
}

// statusOfFormat2 is Status for a schema of format 2. It also detects when the schema has been upgraded.
func (s *store) statusOfFormat2(ctx context.Context) (status relay.Status, err error) {
	var age *float64
	err = s.call(ctx, "read the status", func(tx pgx.Tx) error {
		if err := s.checkFormat(ctx, tx); err != nil {
			return err
		}
		return tx.QueryRow(ctx, `SELECT * FROM `+s.schema+`.relay_status($1)`, unprepared, s.claims()).Scan(&age, &status.Unclaimed, &status.Problems)
	})
	if age != nil {
		status.Oldest = ago(*age)
	}
	if s.format.Load() < steppedFormat {
		status.Problems = append(status.Problems, "the schema is that of an earlier release, and a backlog can stop the relays: run postgres.Install")
	}
	return status, err
}
