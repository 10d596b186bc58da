// Package increments_test follows the advice of docs/calls.md for updates in transactions, on PostgreSQL and
// Redis.
package increments_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	increments = 1000
	workers    = 4 // on both nodes together
	key        = "n"
)

var (
	errRetry    = errors.New("the attempt is rolled back and repeated")
	errRollback = errors.New("the request is rolled back")
)

type txKey struct{}

// A node has a cache whose loader uses the transaction of their context.
type node struct {
	db        *sql.DB
	cache     *nearcache.Cache[int]
	isolation sql.IsolationLevel
}

func openNode(t *testing.T, db *sql.DB, options nearcache.Options, isolation sql.IsolationLevel) *node {
	n := &node{db: db, isolation: isolation}
	config := nearcache.Config[int]{Load: n.load, LoadTimeout: time.Minute}
	n.cache = harness.NewCache(t, harness.Open(t, options), config)
	return n
}

func (n *node) load(ctx context.Context, _ string) (value int, err error) {
	queryRow := n.db.QueryRowContext
	if tx, ok := ctx.Value(txKey{}).(*sql.Tx); ok {
		queryRow = tx.QueryRowContext
	}
	err = queryRow(ctx, "SELECT value FROM counter").Scan(&value)
	return value, err
}

// increment adds 1 in the transaction of its context.
func (n *node) increment(ctx context.Context) error {
	var value int
	tx := ctx.Value(txKey{}).(*sql.Tx)
	if err := tx.QueryRowContext(ctx, "SELECT value FROM counter FOR UPDATE").Scan(&value); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "UPDATE counter SET value = $1", value+1); err != nil {
		return err
	}
	return n.cache.Invalidate(ctx, key)
}

// attempt runs one transaction. It commits unless the increment fails or ending is an error.
func (n *node) attempt(ctx context.Context, ending error) error {
	tx, err := n.db.BeginTx(ctx, &sql.TxOptions{Isolation: n.isolation})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	// Under SERIALIZABLE, this takes the snapshot before the wait for a lock, so PostgreSQL demands retries too.
	if _, err := tx.ExecContext(ctx, "SELECT 1"); err != nil {
		return err
	}
	if err := n.increment(context.WithValue(ctx, txKey{}, tx)); err != nil {
		return err
	}
	if ending != nil {
		return ending
	}
	return tx.Commit()
}

type step = func(context.Context) error

func inScope(run step) step {
	return func(ctx context.Context) error {
		_, err := nearcache.DeferInvalidations(ctx, run)
		return err
	}
}

func withRetries(attempt step) step {
	const serializationFailure = "40001"
	return func(ctx context.Context) error {
		for {
			err := attempt(ctx)
			failure, fromServer := errors.AsType[*pgconn.PgError](err)
			retries := errors.Is(err, errRetry) || fromServer && failure.Code == serializationFailure
			if !retries {
				return err
			}
		}
	}
}

// A shape combines the scope and the retry loop of a request.
type shape struct {
	name        string
	wrap        func(attempt step) step
	connections int // of both nodes together
}

var shapes = []shape{
	{"retries around the scope", func(attempt step) step { return withRetries(inScope(attempt)) }, workers / 2},
	{"retries inside the scope", func(attempt step) step { return inScope(withRetries(attempt)) }, workers},
}

// request ends its first attempt with ending. After errRetry, it commits.
func (n *node) request(ctx context.Context, s shape, ending error) error {
	return s.wrap(func(ctx context.Context) error {
		err := n.attempt(ctx, ending)
		if errors.Is(err, errRetry) {
			ending = nil
		}
		return err
	})(ctx)
}

// work commits one worker's share of the increments. Half of them need a retry, and further requests roll back.
func (n *node) work(t *testing.T, s shape) {
	for range increments / workers / 2 {
		for _, ending := range []error{nil, errRetry, errRollback} {
			if err := n.request(t.Context(), s, ending); err != nil && !errors.Is(err, errRollback) {
				t.Error(err)
				return
			}
		}
	}
}

func TestEveryIncrementCounts(t *testing.T) {
	db, err := sql.Open("pgx", postgrestest.Start(t).URL())
	harness.Check(t, err)
	defer db.Close()

	for _, isolation := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelSerializable} {
		for _, s := range shapes {
			t.Run(isolation.String()+"/"+s.name, func(t *testing.T) { countIncrements(t, db, isolation, s) })
		}
	}
}

func countIncrements(t *testing.T, db *sql.DB, isolation sql.IsolationLevel, s shape) {
	db.SetMaxOpenConns(s.connections)
	db.SetMaxIdleConns(s.connections)
	_, err := db.Exec("DROP TABLE IF EXISTS counter; CREATE TABLE counter AS SELECT 0 AS value")
	harness.Check(t, err)
	options := harness.OptionsFor(redistest.Start(t, redistest.Config{}))
	nodes := []*node{openNode(t, db, options, isolation), openNode(t, db, options, isolation)}
	harness.Want(t, nodes[0].cache, key, 0)

	var running sync.WaitGroup
	for i := range workers {
		running.Go(func() { nodes[i%len(nodes)].work(t, s) })
	}
	running.Wait()

	if sum, err := nodes[0].load(t.Context(), key); sum != increments {
		t.Fatalf("the row holds %d, %v; want %d", sum, err, increments)
	}
	for _, n := range nodes {
		harness.Want(t, n.cache, key, increments, nearcache.Fresh())
	}
}
