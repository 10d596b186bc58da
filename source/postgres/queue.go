package postgres

import (
	"context"
	"errors"
	"math"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// The queues that sql/06_queues.sql describes.
const (
	outboxQueue     = "outbox"
	changesQueue    = "changes"
	unclaimedQueue  = "unclaimed"
	allUnclaimed    = "all unclaimed"
	handoffsQueue   = "handoffs"
	foreignHandoffs = "foreign handoffs"
	expiredHandoffs = "expired handoffs"
	sweepsQueue     = "sweeps"
	dueSweeps       = "due sweeps"
	foreignSweeps   = "foreign sweeps"
	unclaimedSweeps = "unclaimed sweeps"
	allSweeps       = "all sweeps"
)

const (
	// lowestID is below every ID.
	lowestID = math.MinInt64

	// stepRows is how many rows one step reads for housekeeping, status or the search for prefix deletions.
	stepRows = 1000

	// A timeout quarters the step size, down to a single row after mostHalvings. The size doubles again after
	// stepsToGrow successful steps.
	mostHalvings = 10
	stepsToGrow  = 32

	queryCanceled = "57014" // the SQLSTATE of statement_timeout
)

// A pace adapts the number of rows that one step reads: it shrinks after a timeout, and grows back after successes.
type pace struct {
	halvings int
	steps    int // successful steps since the size last changed
}

// rows returns the current step size, given the full size most.
func (p *pace) rows(most int) int { return max(most>>p.halvings, min(most, 1)) }

// note records the result of a step, and reports whether the next one is smaller.
func (p *pace) note(err error) (shrunk bool) {
	failure, _ := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded) || failure != nil && failure.Code == queryCanceled:
		shrunk = p.halvings < mostHalvings
		*p = pace{halvings: min(p.halvings+2, mostHalvings)}
	case err == nil:
		if p.steps++; p.steps == stepsToGrow {
			*p = pace{halvings: max(p.halvings-1, 0)}
		}
	}
	return shrunk
}

// A querier is a pool, a connection or a transaction.
type querier interface {
	Query(ctx context.Context, sql string, arguments ...any) (pgx.Rows, error)
}

// A scan holds the arguments of the SQL function relay_scan, which reads one range of a queue.
type scan struct {
	queue     string
	after     int64
	last      *int64 // nil for the end of the queue
	halvings  int
	rows      int
	firstOnly bool // return only the first ID
}

// A step is the result of the SQL function relay_scan.
type step struct {
	Reached int64
	IsLast  bool
	Count   int
	IDs     []int64
	Age     float64 // of the oldest row, in seconds
	Overdue []string
}

func (o *Outbox) scan(ctx context.Context, db querier, s scan) (step, error) {
	rows, _ := db.Query(ctx, `SELECT reached, is_last, cardinality(ids), CASE WHEN $7 THEN ids[:1] ELSE ids END, coalesce(oldest_seconds, 0), overdue
		FROM `+o.schema+`.relay_scan($1, $2, $3, $4, $5, $6)`, unprepared, s.queue, o.claims(), s.after, s.last, s.halvings, s.rows, s.firstOnly)
	return pgx.CollectOneRow(rows, pgx.RowToStructByPos[step])
}
